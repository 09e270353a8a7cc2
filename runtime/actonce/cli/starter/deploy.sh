#!/bin/sh
# Builds the image and starts everything. Where it runs already, one container is replaced at a time.
# With --prepare, it only completes .env and builds the image.
# shellcheck disable=SC2086 # lists of replicas are split into words
set -eu
cd "$(dirname "$0")"

case "$*" in
"") check=true ;;
--no-check | --prepare) check=false ;;
*)
    echo "Usage: $0 [--no-check | --prepare]" >&2
    exit 2
    ;;
esac

# Starts or updates services, and waits until they are healthy.
up() {
    docker compose up --wait --wait-timeout 600 "$@"
}

# Prints the replicas that are in one of the given states, one on each line.
replicas() {
    for replica in a b c; do
        health=$(docker compose ps --status running --format '{{.Health}}' "$replica")
        case " $* " in
        *" ${health:-stopped} "*) echo "$replica" ;;
        esac
    done
}

[ -e .env ] || (umask 077 && touch .env)

# Compose would take the $cd of KEY=ab$cd for a variable, and dev.py would not. In single quotes, neither does.
ambiguous=$(grep -v "^[^=]*= *'" .env | sed -n -E -e 's/ #[^"]*$//' -e 's/^([^#=]+)=.*[$][[:alpha:]_$].*/\1/p')
if [ -n "$ambiguous" ]; then
    echo "In .env, put the value of $ambiguous into single quotes, or Compose would drop what follows its \$." >&2
    exit 1
fi

if [ -z "${AGENT_SECRET-}" ] && ! grep -Eq "^ *(export +)?AGENT_SECRET *= *[\"']?[^\"'[:space:]]" .env; then
    secret=$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')
    printf '\n# Whoever has this can read every chat.\nAGENT_SECRET=%s\n' "$secret" >>.env
    echo "Added a new AGENT_SECRET to .env."
fi

docker compose --profile backups build
[ "$*" != --prepare ] || exit 0
running=$(docker compose ps --quiet --status running a b c)

if [ -n "$running" ]; then
    if $check && ! docker compose run --rm --no-deps backend actonce check app.bot:agent; then
        echo "The check of the open turns failed, so nothing was deployed. To deploy anyway: $0 --no-check" >&2
        exit 1
    fi
    [ ! -e shop.py ] || up --no-deps shop

    # A replica is healthy only while it reaches another. If two are stopped, they start while the third still runs.
    stopped=$(replicas stopped)
    if [ "$(echo "$stopped" | wc -l)" -eq 2 ]; then
        up --no-deps $stopped
    fi
    # Any that still do not serve start anew together, before a healthy one stops.
    down=$(replicas stopped starting unhealthy)
    if [ -n "$down" ]; then
        up --no-deps --force-recreate $down
    fi

    # Each must be healthy before the next one stops.
    for service in a b c backend; do
        up --no-deps "$service"
    done
fi

up --remove-orphans
echo "Deployed. Caddy listens on $(docker compose port caddy 80)."
