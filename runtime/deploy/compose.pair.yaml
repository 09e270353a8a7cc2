# One replica of a pair with a tie-breaker. Put your hosts below, and run this on both.
# See runtime/docs/operations/replicas.md.
#
#   AGENT_SECRET=$(cat agent.secret) docker compose -f runtime/deploy/compose.pair.yaml up --build --detach
name: actonce

services:
  replica:
    extends: { file: compose.yaml, service: a }
    # The replica has the name and the addresses of its host, and listens on its port 7420.
    network_mode: host
    hostname: !reset null
    ports: !reset []
    environment:
      ACTONCE_BOOTSTRAP_EXPECT: "2"
      ACTONCE_JOIN: host1.example:7420,host2.example:7420
    env_file: ../../lock.secret # ACTONCE_LOCK=URL

volumes:
  data-a:

secrets:
  agent:
    environment: AGENT_SECRET
