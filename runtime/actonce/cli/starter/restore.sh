#!/bin/sh
# Builds the image and starts everything, with the data of a file from backup.sh.
set -eu

fail() {
    echo "$*" >&2
    exit 1
}

run() {
    docker compose run --rm -T "$@"
}

# Makes the journal of replica a in the given folder. The others copy it when they start.
import_chats() {
    run backups actonce journal import - --data="$1" --name=a --hold-back=app.bot:agent <"$parts/chats.actonce"
}

case "$#:${1-}" in
1:[!-]*) mode= ;;
2:--replace | 2:--discard) mode=$1 && shift ;;
*) fail "Usage: $0 [--replace | --discard] FILE" ;;
esac
[ -f "$1" ] || fail "There is no file $1, so nothing was restored."
parts=$(mktemp -d)
trap 'rm -rf "$parts"' EXIT
trap 'exit 1' HUP INT TERM
if ! gzip --test <"$1" || ! tar xzf - -C "$parts" <"$1" || [ ! -f "$parts/chats.actonce" ]; then
    fail "This is not a whole file from backup.sh, so nothing was restored."
fi
cd "$(dirname "$0")"

./deploy.sh --prepare
# A rehearsal, in a folder that goes with its container.
import_chats /var/lib/actonce/trial >/dev/null || fail "The chats cannot be imported, so nothing was restored."

volumes=/var/lib/replicas
stored=$(run backups find $volumes/a/ $volumes/b/ $volumes/c/ -maxdepth 2 -path '*/data/*' </dev/null)
if [ -n "$stored" ]; then
    case $mode in
    --replace) previous=$(./backup.sh) || fail "Nothing was restored. To restore without that backup, use --discard." ;;
    --discard) ;;
    *) fail "There are chats here, so nothing was restored. To back them up and then replace them, use --replace." ;;
    esac
    [ -z "${previous-}" ] || echo "The chats that were here are in $previous."
fi

docker compose stop
failed="The restore has failed, and all services are stopped. Repeat it with --discard."
if [ -e shop.py ] && [ -e "$parts/shop.db" ]; then
    run shop python -m shop restore <"$parts/shop.db" || fail "$failed"
fi
run backups rm -rf $volumes/a/data $volumes/b/data $volumes/c/data </dev/null || fail "$failed"
import_chats $volumes/a/data >"$parts/report" || fail "$failed"
sed -e '/^start /d' -e 's/^  actonce /  docker compose exec a actonce /' "$parts/report"

# Nobody knows how much of today's limit was used, so app/limit.py begins a new count.
printf '\nRESTORED_AT=%s\n' "$(date +%s)" >>.env
./deploy.sh
