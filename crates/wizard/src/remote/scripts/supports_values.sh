# shellcheck shell=sh
# Fails if this client would skip the rule that keeps the file $1 private.
if ! "${DSAU_ROOT:-}/opt/dsau/sbin/cfrun" --help | grep -q -e --explain; then
    echo "the installed dsau would make $1 readable by every user: the rule for its mode needs 0.4.0; upgrade it first" >&2
    exit 1
fi
