# A shop with a bug. BOOKING=atomic fixes it. IMAGE may be any image with Python 3.11 or newer.
x-shop: &shop
  image: ${IMAGE:-python:3.11-slim}
  init: true
  dns: 127.0.0.1 # the name of a stopped service is not looked up outside
  dns_opt: ["timeout:1", "attempts:1"] # without this, that lookup may block for 10 s
  environment:
    BOOKING: ${BOOKING:-two-steps}
  volumes: ["./shop.py:/shop.py:ro", "data:/data"]
  networks: [back]

services:
  migrate:
    <<: *shop
    command: python3 /shop.py migrate
  db:
    <<: *shop
    command: python3 /shop.py db
    depends_on:
      migrate: { condition: service_completed_successfully }
    healthcheck:
      test: ["CMD", "bash", "-c", "</dev/tcp/127.0.0.1/5000"]
      interval: 2s
  api:
    <<: *shop
    command: python3 /shop.py api
    deploy: { replicas: 2 }
    expose: ["8080"]
    networks: [front, back]
    depends_on:
      db: { condition: service_healthy }
  worker:
    <<: *shop
    command: python3 /shop.py worker
    restart: on-failure
    depends_on: [db]

networks: { front: {}, back: {} }
volumes: { data: {} }
