# Five nodes and a load balancer, for looking around by hand: see docker/README.md.
#
#     splitbrain images build
#     docker-compose -f docker/compose.yaml up -d        (or: docker compose)
#
# The load balancer is on 127.0.0.1:8000, the nodes are on 8001 to 8005. Everything keeps to loopback.
version: "3.7"

x-node: &node
  image: splitbrain-node
  init: true
  cap_add: [NET_ADMIN] # for tc, by hand: docker-compose exec -u 0 n1 tc ...
  environment:
    RAFT_DATA_DIR: /data
    RAFT_PROXY: "true" # a redirect would name a host that only the containers can resolve
    RAFT_MEMBER: >-
      n1=n1:7000,n1:8000 n2=n2:7000,n2:8000 n3=n3:7000,n3:8000 n4=n4:7000,n4:8000 n5=n5:7000,n5:8000

services:
  n1: { <<: *node, hostname: n1, ports: ["127.0.0.1:8001:8000"], command: python3 -m splitbrain.raft --name n1 }
  n2: { <<: *node, hostname: n2, ports: ["127.0.0.1:8002:8000"], command: python3 -m splitbrain.raft --name n2 }
  n3: { <<: *node, hostname: n3, ports: ["127.0.0.1:8003:8000"], command: python3 -m splitbrain.raft --name n3 }
  n4: { <<: *node, hostname: n4, ports: ["127.0.0.1:8004:8000"], command: python3 -m splitbrain.raft --name n4 }
  n5: { <<: *node, hostname: n5, ports: ["127.0.0.1:8005:8000"], command: python3 -m splitbrain.raft --name n5 }
  found: # founds the cluster if all five are empty, and otherwise changes nothing
    <<: *node
    command: python3 -m splitbrain.raft found --wait-s 120
    depends_on: [n1, n2, n3, n4, n5]
  lb:
    image: splitbrain-lb
    init: true
    ports: ["127.0.0.1:8000:8000"]
    depends_on: [n1, n2, n3, n4, n5]
