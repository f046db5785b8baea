# shellcheck shell=sh
# Prints whose client this system is, and then its public key. $1: name of the master; then its addresses. Standard input: its
# public key.
#
# "other NAME": it follows a master at another address, and no longer trusts this one.
# "scheduled": the end of its management has stopped scheduled runs. "own" otherwise.
set -eu
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
key=$(cat)
name=$1
shift
standing=own
followed='' addresses=''
if [ -e "$work/inputs/update.conf" ]; then
    followed=$(sed -n 's/^[[:space:]]*policyhost[[:space:]]*=[[:space:]]*([[:space:]"]*\([^[:space:]")]*\).*/\1/p' "$work/inputs/update.conf" | head -n 1)
    addresses=$(awk -v name="$followed" '{ sub(/#.*/, ""); for (i = 2; i <= NF; i++) if (tolower($i) == tolower(name)) print $1 }' "$R/etc/hosts" || :)
    [ -n "$addresses$R" ] || addresses=$(getent ahosts "$followed" | awk '{ print $1 }')
elif [ -e "$work/inputs.removed/.scheduled" ]; then
    standing=scheduled
fi
for address in $addresses; do
    case " $* " in *" $address "*) addresses='' ;; esac
done
for address in $addresses; do
    file=$work/ppkeys/root-$address.pub
    [ -f "$file" ] || continue
    # With this key, it is either an earlier address of this master or a master that was restored from it.
    if [ "$(cat "$file")" = "$key" ]; then
        [ "$followed" != "$name" ] || continue
        "$R/opt/dsau/sbin/cfagent" --update-only --dry-run --no-lock --no-splay --exit-status </dev/null >/dev/null 2>&1 || break
    fi
    standing="other $followed"
    for own in "$@"; do rm -f "$work/ppkeys/root-$own.pub"; done
    break
done
echo "$standing"
[ ! -f "$work/ppkeys/localhost.pub" ] || cat "$work/ppkeys/localhost.pub"
