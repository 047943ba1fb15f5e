# A mail service that may send a mail twice. SENDING=idempotent fixes that.
x-service: &service
  image: ${IMAGE:-splitbrain-example-jobs}
  build:
    context: .
    args:
      BASE: ${BASE:-debian:bookworm-slim} # any image of Debian 12
  init: true
  dns: 127.0.0.1 # the name of a stopped service is not looked up outside
  dns_opt: ["timeout:1", "attempts:1"] # without this, that lookup may block for 10 s
  environment:
    DATABASE_URL: postgresql://postgres@db/postgres
    SENDING: ${SENDING:-plain}
  volumes: ["./mailer.py:/mailer.py:ro"]

services:
  db:
    <<: *service
    user: postgres
    command: postgres -D /var/lib/postgresql/data -c listen_addresses=*
    volumes: ["data:/var/lib/postgresql/data"]
    stop_signal: SIGINT
    restart: unless-stopped
    healthcheck:
      test: ["CMD", "pg_isready", "-h", "127.0.0.1"]
      interval: 5s
  migrate:
    <<: *service
    command: python3 /mailer.py migrate
    depends_on:
      db: { condition: service_healthy }
  api:
    <<: *service
    command: python3 /mailer.py api
    expose: ["8080"]
    restart: unless-stopped
    depends_on:
      migrate: { condition: service_completed_successfully }
  worker:
    <<: *service
    command: python3 /mailer.py worker
    deploy: { replicas: 2 }
    restart: unless-stopped
    depends_on:
      migrate: { condition: service_completed_successfully }

volumes: { data: {} }
