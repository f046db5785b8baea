# shellcheck shell=sh
# Atomically replaces the file $1, mode $2, by the $3 bytes of standard input.
set -eu
file=${DSAU_ROOT:-}$1
mkdir -p "$(dirname "$file")"
new=$(dirname "$file")/.$(basename "$file").$$.new
trap 'rm -f "$new"' EXIT
(umask 077; cat >"$new")
[ "$(wc -c <"$new")" -eq "$3" ] || { echo 'the file arrived truncated' >&2; exit 1; }
cmp -s "$new" "$file" && exit 0
chmod "$2" "$new"
mv -f "$new" "$file"
