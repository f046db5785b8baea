# shellcheck shell=sh
# Trusts the key on standard input for root at the addresses $@. Continues if the connection is lost.
set -eu
trap '' HUP PIPE
R=${DSAU_ROOT:-}
keys=$R/var/opt/dsau/cfengine/ppkeys
umask 077
new=$keys/.master.$$
trap 'rm -f "$new" "$new.one"' EXIT
cat >"$new"
grep -q 'END PUBLIC KEY' "$new" || { echo 'the key arrived truncated' >&2; exit 1; }
for address in "$@"; do
    cmp -s "$new" "$keys/root-$address.pub" && continue
    cp "$new" "$new.one"
    mv -f "$new.one" "$keys/root-$address.pub"
done
