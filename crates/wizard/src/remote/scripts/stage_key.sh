# shellcheck shell=sh
# Creates the next key pair beside the current one.
set -eu
R=${DSAU_ROOT:-}
keys=$R/var/opt/dsau/cfengine/ppkeys
rm -f "$keys/next.priv" "$keys/next.pub"
"$R/opt/dsau/sbin/cfkey" -f "$keys/next" </dev/null >&2
