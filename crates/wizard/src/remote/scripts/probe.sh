# shellcheck shell=sh
# Checks whether the client can be configured, and prints a line that ends with its version of dsau.
R=${DSAU_ROOT:-}
[ -x "$R/opt/dsau/sbin/cfkey" ] && [ -x "$R/opt/dsau/sbin/cfagent" ] || exit 90
[ -n "$R" ] || [ "$(id -u)" = 0 ] || exit 91
"$R/opt/dsau/sbin/cfkey" --version </dev/null || :
