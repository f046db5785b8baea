# shellcheck shell=sh
# Removes the next key pair.
keys=${DSAU_ROOT:-}/var/opt/dsau/cfengine/ppkeys
rm -f "$keys/next.priv" "$keys/next.pub"
