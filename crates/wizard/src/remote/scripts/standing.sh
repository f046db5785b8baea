# shellcheck shell=sh
# Prints whose client this system is, and then its public key. $1: name of the master; $2: the addresses of its interfaces; then
# those of its name. Standard input: its public key.
#
# "other NAME (ADDRESS)": it is set to fetch from elsewhere; "master ADDRESS..." follows. An address that only the name has is
# the master's behind NAT, or its successor's: there the key decides.
# "scheduled": the end of its management has stopped scheduled runs. "own" otherwise.
set -eu
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
key=$(cat)
name=$1 own=$2
shift 2
for address in "$@" $(known_addresses "$name"); do
    [ "$(cat "$work/ppkeys/root-$address.pub" 2>/dev/null)" != "$key" ] || own="$own $address"
done
standing=own
followed='' addresses=''
if [ -e "$work/inputs/update.conf" ]; then
    followed=$(sed -n 's/^[[:space:]]*policyhost[[:space:]]*=[[:space:]]*([[:space:]"]*\([^[:space:]")]*\).*/\1/p' "$work/inputs/update.conf" | head -n 1)
    addresses=$(awk -v name="$followed" '{ sub(/#.*/, ""); for (i = 2; i <= NF; i++) if (tolower($i) == tolower(name)) print $1 }' "$R/etc/hosts" || :)
    [ -n "$addresses$R" ] || addresses=$(getent ahosts "$followed" | awk '{ print $1 }')
elif [ -e "$work/inputs.removed/.scheduled" ]; then
    standing=scheduled
fi
# A host on the route ssh does not resolve the name, so there the key decides too.
if [ -e "$work/link/master" ]; then
    addresses=''
    [ "$(tail -n +2 "$(named_key_file "$name")" 2>/dev/null)" = "$key" ] || standing="other ${followed:-another master}"
fi
[ -z "$followed" ] || [ "$followed" = "$name" ] || standing="other $followed"
for address in $addresses; do
    case " $own " in *" $address "*) standing=own && break ;; esac
    # The master's /etc/hosts may have been copied here.
    case $address in 127.* | ::1) [ -d "${work}_master/inputs" ] || continue ;; esac
    standing="other $followed ($address)"
done
echo "$standing"
echo "master $own"
[ ! -f "$work/ppkeys/localhost.pub" ] || cat "$work/ppkeys/localhost.pub"
