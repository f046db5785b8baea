# shellcheck shell=sh
# Checks whether the client can be configured.
R=${DSAU_ROOT:-}
[ -x "$R/opt/dsau/sbin/cfkey" ] && [ -x "$R/opt/dsau/sbin/cfagent" ] || exit 90
[ -n "$R" ] || [ "$(id -u)" = 0 ] || exit 91
