# Three replicas and the backend behind Caddy, on one host. Start and update them with ./deploy.sh.

x-required: ${AGENT_SECRET:?./deploy.sh will put a secret into .env}

x-app: &app
  build: .
  env_file: [{ path: .env, required: false }]
  # The file belongs to root and its group. Only Docker 28 and later could give it to another user.
  secrets: [{ source: agent, mode: 0440 }]
  group_add: ["0"]
  cap_drop: [ALL]
  init: true
  restart: unless-stopped
  stop_grace_period: 60s # a replica finishes its answers before it leaves

x-replica: &replica
  <<: *app
  environment:
    ACTONCE_BOOTSTRAP_EXPECT: "3"
    ACTONCE_JOIN: a:7420,b:7420,c:7420
    ACTONCE_SECRET_FILE: /run/secrets/agent
    ACTONCE_SLOTS: auto
  healthcheck:
    test: [CMD, actonce, healthcheck]
    interval: 10s
    timeout: 10s
    start_period: 2m

services:
  # The host name is the replica's name.
  a:
    <<: *replica
    hostname: a
    volumes: ["data-a:/var/lib/actonce"]
  b:
    <<: *replica
    hostname: b
    volumes: ["data-b:/var/lib/actonce"]
  c:
    <<: *replica
    hostname: c
    volumes: ["data-c:/var/lib/actonce"]

  backend:
    <<: *app
    command: [uvicorn, "app.backend:app", --host=0.0.0.0, --port=8000]
    environment:
      ACTONCE_AT: a:7420,b:7420,c:7420
      ACTONCE_SECRET_FILE: /run/secrets/agent
      FORWARDED_ALLOW_IPS: "*" # only Caddy can reach it
    healthcheck:
      test: [CMD, python, -c, "import httpx; httpx.get('http://127.0.0.1:8000/api/health').raise_for_status()"]
      interval: 10s
      timeout: 10s
      start_period: 1m

  # Runs only for backup.sh and restore.sh.
  backups:
    profiles: [backups]
    build: .
    env_file: [{ path: .env, required: false }]
    volumes:
      - data-a:/var/lib/replicas/a
      - data-b:/var/lib/replicas/b
      - data-c:/var/lib/replicas/c
    cap_drop: [ALL]
    init: true
    logging: { driver: none } # its output is the backup

  # The only service with published ports.
  caddy:
    image: caddy:2
    environment:
      SITE: ${SITE:-:80}
      REPLICAS: a:7420 b:7420 c:7420
      BACKEND: backend:8000
    ports: ["${HTTP_PORT:-127.0.0.1:8080}:80", "${HTTPS_PORT:-127.0.0.1:8443}:443"]
    volumes: ["./Caddyfile:/etc/caddy/Caddyfile:ro,z", "certificates:/data"]
    restart: unless-stopped

volumes:
  data-a:
  data-b:
  data-c:
  certificates:

# From a variable, because Compose can set the mode only of such a secret.
secrets:
  agent:
    environment: AGENT_SECRET
