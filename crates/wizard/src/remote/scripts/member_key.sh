# shellcheck shell=sh
# Prints the digest of a member's public key, if it has all that it needs to run the package.
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine
[ -f "$work/ppkeys/localhost.priv" ] && [ -f "$work/inputs/cfservd.conf" ] && [ -x "$R/etc/cmcluster/csync/csync" ] || exit 0
sha256sum <"$work/ppkeys/localhost.pub"
