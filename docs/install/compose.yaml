# A three-node cluster on one machine, for evaluation and testing. It does not tolerate the
# failure of that machine.
#
#   docker build --tag trellisdb/trellis:VERSION ../..
#   export TRELLIS_VERSION=VERSION TRELLIS_CLUSTER_SECRET=$(openssl rand -base64 32) TRELLIS_SUPERUSER_PASSWORD=...
#   docker compose up --detach --wait
#
# Save the cluster secret, because the nodes need the same value at every restart.
name: trellis

x-node: &node
  image: trellisdb/trellis:${TRELLIS_VERSION:?must be set to the image version}
  restart: on-failure
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  tmpfs: [/tmp]
  healthcheck:
    test: [CMD, /trellis, health]
    interval: 10s
    timeout: 10s
    start_period: 5m

x-environment: &environment
  TRELLIS_CLUSTER_SECRET: ${TRELLIS_CLUSTER_SECRET:?must be at least 32 characters long and the same at every start}
  TRELLIS_SUPERUSER_PASSWORD: ${TRELLIS_SUPERUSER_PASSWORD:?must be set to the superuser password}
  TRELLIS_JOIN: node-1:8082,node-2:8082,node-3:8082
  TRELLIS_BOOTSTRAP_EXPECT: "3"

services:
  node-1:
    <<: *node
    hostname: node-1
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["node-1:/var/lib/trellis"]
    environment:
      <<: *environment
      TRELLIS_NODE_ID: node-1
      TRELLIS_CLUSTER_ADVERTISE: node-1:8081
      TRELLIS_GOSSIP_ADVERTISE: node-1:8082
  node-2:
    <<: *node
    hostname: node-2
    ports: ["127.0.0.1:8180:8080"]
    volumes: ["node-2:/var/lib/trellis"]
    environment:
      <<: *environment
      TRELLIS_NODE_ID: node-2
      TRELLIS_CLUSTER_ADVERTISE: node-2:8081
      TRELLIS_GOSSIP_ADVERTISE: node-2:8082
  node-3:
    <<: *node
    hostname: node-3
    ports: ["127.0.0.1:8280:8080"]
    volumes: ["node-3:/var/lib/trellis"]
    environment:
      <<: *environment
      TRELLIS_NODE_ID: node-3
      TRELLIS_CLUSTER_ADVERTISE: node-3:8081
      TRELLIS_GOSSIP_ADVERTISE: node-3:8082

volumes:
  node-1:
  node-2:
  node-3:
