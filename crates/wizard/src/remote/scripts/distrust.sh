# shellcheck shell=sh
# Removes the trusted keys of root at the addresses $@.
for address in "$@"; do
    rm -f "${DSAU_ROOT:-}/var/opt/dsau/cfengine/ppkeys/root-$address.pub" || exit 1
done
