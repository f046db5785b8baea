# shellcheck shell=sh
# Prepended to the scripts that need to know where this host has stored the key of its master.

# named_key_file NAME: the file with the key of the master of that name.
named_key_file() { echo "${DSAU_ROOT:-}/var/opt/dsau/cfengine/ppkeys/host-key@$1.pub"; }

# known_addresses NAME: the addresses at which this host knows that master. One that a router translates is not known to the master.
known_addresses() {
    sed -n '1s/^addresses://p' "$(named_key_file "$1")" || :
    awk -v name="$1" '$2 == name { print $1 }' "${DSAU_ROOT:-}/var/opt/dsau/cfengine/master-address" || :
} 2>/dev/null
