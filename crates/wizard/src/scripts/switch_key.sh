# shellcheck shell=sh
# Trusts the master's next key, on standard input, at its addresses $@; replaces the current key pair by the next one, if there
# is one; restarts cfservd; prints the public key. One script, which goes on when the connection is lost: a client has the new keys
# or the old ones. The old pair is not kept: it may be compromised.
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
[ ! -e "$keys/next.priv" ] || mv -f "$keys/next.priv" "$keys/localhost.priv"
[ ! -e "$keys/next.pub" ] || mv -f "$keys/next.pub" "$keys/localhost.pub"
cat "$keys/localhost.pub"
"$R/sbin/init.d/cfservd" restart </dev/null >"$new" 2>&1 || { cat "$new" >&2; exit 1; }
