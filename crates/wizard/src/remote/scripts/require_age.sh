# shellcheck shell=sh
# Fails if this member could not decrypt secrets after a failover.
if ! command -v age >/dev/null; then
    echo 'the package age is not installed' >&2
    exit 1
fi
