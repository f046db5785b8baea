# shellcheck shell=sh
# shellcheck disable=SC2154 # R, keys and new are set by trust.sh, and named before it
# Follows trust.sh, which has stored the master's next key: replaces the current key pair by the next one, if there is one, restarts
# cfservd and prints the public key. As one script they leave a client with the new keys or the old ones. The old pair is not kept: it
# may be compromised.
if [ -e "$named" ]; then
    head -n 1 "$named" | cat - "$new" >"$new.one"
    mv -f "$new.one" "$named"
fi
[ ! -e "$keys/next.priv" ] || mv -f "$keys/next.priv" "$keys/localhost.priv"
[ ! -e "$keys/next.pub" ] || mv -f "$keys/next.pub" "$keys/localhost.pub"
cat "$keys/localhost.pub"
"$R/sbin/init.d/cfservd" restart </dev/null >"$new" 2>&1 || { cat "$new" >&2; exit 1; }
