#!/bin/sh
# Builds the image and starts everything, with the chats and the orders of a file from backup.sh.
set -eu

fail() {
    echo "$*" >&2
    exit 1
}

# Runs a command of app/backups.py.
backups() {
    docker compose run --rm -T backups "$1"
}

case "$#:${1-}" in
1:[!-]*) mode= ;;
2:--replace | 2:--discard) mode=$1 && shift ;;
*) fail "Usage: $0 [--replace | --discard] FILE" ;;
esac
[ -f "$1" ] || fail "There is no file $1, so nothing was restored."
exec 4<"$1" 5<"$1" # it is read twice, and its path may be relative
cd "$(dirname "$0")"

./deploy.sh --prepare
backups check <&4

replicas_with_data=$(backups list </dev/null)
if [ -n "$replicas_with_data" ]; then
    case $mode in
    --replace) previous=$(./backup.sh) || fail "Nothing was restored. To restore without that backup, use --discard." ;;
    --discard) ;;
    *) fail "There are chats here, so nothing was restored. To back them up and then replace them, use --replace." ;;
    esac
    [ -z "${previous-}" ] || echo "The chats that were here are in $previous."
fi

docker compose stop
backups restore <&5 || fail "The restore has failed, and all services are stopped. Repeat it with --discard."

# Nobody knows how much of today's limit was used, so app/limit.py begins a new count.
printf '\nRESTORED_AT=%s\n' "$(date +%s)" >>.env
./deploy.sh
