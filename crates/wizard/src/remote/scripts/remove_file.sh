# shellcheck shell=sh
# Removes the file $1.
rm -f "${DSAU_ROOT:-}$1"
