# Three replicas on one host. See runtime/docs/operations/replicas.md.
#
#   AGENT_SECRET=$(cat agent.secret) docker compose -f runtime/deploy/compose.yaml up --build --wait
name: actonce

x-replica: &replica
  build:
    context: ../..
    dockerfile: runtime/deploy/Dockerfile
  environment:
    ACTONCE_BOOTSTRAP_EXPECT: "3"
    ACTONCE_JOIN: a:7420,b:7420,c:7420
    ACTONCE_SECRET_FILE: /run/secrets/agent
    ACTONCE_SLOTS: auto
  # The file belongs to root and its group. Only Docker 28 and later could give it to another user.
  secrets:
    - source: agent
      mode: 0440
  group_add: ["0"]
  healthcheck:
    test: [CMD, actonce, healthcheck]
    interval: 10s
    timeout: 10s
    start_period: 2m
  init: true
  restart: unless-stopped
  stop_grace_period: 60s

# The host name is the replica's name.
services:
  a:
    <<: *replica
    hostname: a
    ports: ["127.0.0.1:7420:7420"]
    volumes: ["data-a:/var/lib/actonce"]
  b:
    <<: *replica
    hostname: b
    ports: ["127.0.0.1:7421:7420"]
    volumes: ["data-b:/var/lib/actonce"]
  c:
    <<: *replica
    hostname: c
    ports: ["127.0.0.1:7422:7420"]
    volumes: ["data-c:/var/lib/actonce"]

volumes:
  data-a:
  data-b:
  data-c:

# From a variable, because Compose can set the mode only of such a secret.
secrets:
  agent:
    environment: AGENT_SECRET
