# shellcheck shell=sh
# Fails if this member could not decrypt secrets after a failover.
if ! "${DSAU_ROOT:-}/opt/dsau/sbin/cfrun" --help | grep -q -e --explain; then
    echo 'the installed dsau does not support secrets; upgrade it first' >&2
    exit 1
fi
if ! command -v age >/dev/null; then
    echo 'the package age is not installed' >&2
    exit 1
fi
