#!/bin/sh
# Writes the chats, and the orders of the sample shop, into a new file while Compose runs, and prints its name.
set -eu
umask 077 # it holds every chat

run() (
    cd "$(dirname "$0")" && docker compose run --rm -T "$@" </dev/null
)

save_chats() {
    for replica in a b c; do
        if run backups actonce journal backup - --data=/var/lib/replicas/$replica/data --if-ready=$replica:7420 >"$1"; then
            return
        fi
    done
    echo "No replica is ready and has a whole journal, so there is no backup. Start them first." >&2
    exit 1
}

case "$#:${1-}" in
0:) mkdir -p "$(dirname "$0")/backups" ;;
1:[!-]*) ;;
*)
    echo "Usage: $0 [FILE]" >&2
    exit 2
    ;;
esac
file=${1:-$(dirname "$0")/backups/$(date -u +%Y-%m-%dT%H%M%SZ).tar.gz}
if [ -e "$file" ]; then
    echo "$file exists, and a backup never overwrites a file." >&2
    exit 1
fi

parts=$(mktemp -d)
trap 'rm -rf "$parts" "$file.part"' EXIT
trap 'exit 1' HUP INT TERM
save_chats "$parts/chats.actonce"
if [ -e "$(dirname "$0")/shop.py" ]; then # second, so that it has every order that the chats confirm
    run shop python -m shop save >"$parts/shop.db"
fi
(cd "$parts" && tar czf - -- *) >"$file.part"
mv "$file.part" "$file"
echo "$file"
