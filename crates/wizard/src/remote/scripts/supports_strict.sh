# shellcheck shell=sh
# Fails if this member could not serve a strict site after a failover.
if ! "${DSAU_ROOT:-}/opt/dsau/sbin/cfrun" --help | grep -q -e --allow-non-strict; then
    echo 'the installed dsau does not support strict sites; upgrade it first' >&2
    exit 1
fi
