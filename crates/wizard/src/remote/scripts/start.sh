# shellcheck shell=sh
# Starts or restarts cfservd.
R=${DSAU_ROOT:-}
said=$R/var/opt/dsau/cfengine/.start.$$
trap 'rm -f "$said"' EXIT
"$R/sbin/init.d/cfservd" restart </dev/null >"$said" 2>&1 || { cat "$said" >&2; exit 1; }
