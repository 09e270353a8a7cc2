#!/bin/sh
# Writes the chats and the orders of Compose into a new file while it runs, and prints the file's name.
set -eu
umask 077 # it holds every chat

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

trap 'rm -f "$file.part"' EXIT
(cd "$(dirname "$0")" && docker compose run --rm -T backups save) </dev/null >"$file.part"
gzip --test <"$file.part"
mv "$file.part" "$file"
echo "$file"
