# shellcheck shell=sh
# Prints whose client this system is, and then its public key. $1: name of the master. Standard input: its public key.
#
# "other NAME": it follows a master with another name and another key, and no longer trusts this one.
# "applied": it has run a policy, also if its management has just been ended. "unchanged": it has not.
set -eu
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
key=$(cat)
inputs=$work/inputs
followed=
if [ -e "$inputs/update.conf" ]; then
    followed=$(sed -n 's/^[[:space:]]*policyhost[[:space:]]*=[[:space:]]*([[:space:]"]*\([^[:space:]")]*\).*/\1/p' "$inputs/update.conf" | head -n 1)
else
    inputs=$inputs.removed
fi
standing=unchanged
[ ! -e "$inputs/cfagent.conf" ] || standing=applied
if [ -n "$followed" ] && [ "$followed" != "$1" ]; then
    addresses=$(awk -v name="$followed" '{ sub(/#.*/, ""); for (i = 2; i <= NF; i++) if (tolower($i) == tolower(name)) print $1 }' "$R/etc/hosts" || :)
    [ -n "$addresses$R" ] || addresses=$(getent ahosts "$followed" | awk '{ print $1 }')
    for address in $addresses; do
        file=$work/ppkeys/root-$address.pub
        [ ! -f "$file" ] || [ "$(cat "$file")" = "$key" ] || standing="other $followed"
    done
fi
if [ "$standing" = "other $followed" ]; then
    for file in "$work"/ppkeys/root-*.pub; do
        [ "$(cat "$file")" != "$key" ] || rm -f "$file"
    done
fi
echo "$standing"
[ ! -f "$work/ppkeys/localhost.pub" ] || cat "$work/ppkeys/localhost.pub"
