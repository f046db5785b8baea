# shellcheck shell=sh
# Prints whose client this system is, and then its public key. $1: name of the master; then its addresses.
#
# "other NAME (ADDRESS)": it fetches from none of these addresses, and no longer trusts them. A key proves nothing here: a restored
# master has the old one, and a rebuilt master a new one.
# "scheduled": the end of its management has stopped scheduled runs. "own" otherwise.
set -eu
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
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
[ -z "$followed" ] || [ "$followed" = "$name" ] || standing="other $followed"
for address in $addresses; do
    case " $* " in *" $address "*) standing=own && break ;; esac
    standing="other $followed ($address)"
done
case $standing in
other*) for address in "$@"; do rm -f "$work/ppkeys/root-$address.pub"; done ;;
esac
echo "$standing"
[ ! -f "$work/ppkeys/localhost.pub" ] || cat "$work/ppkeys/localhost.pub"
