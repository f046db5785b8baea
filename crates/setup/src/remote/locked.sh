# shellcheck shell=sh
# Runs the script $1 with the remaining arguments. The lock makes a rollback wait for scripts that a killed wizard left running;
# daemons that the script starts do not inherit it.
script=$1
shift
lock=${DSAU_ROOT:-}/var/opt/dsau
if [ -d "$lock" ] && command -v flock >/dev/null 2>&1; then
    exec 9<"$lock"
    flock -w 120 9
fi
/bin/sh -c "$script" csync_wizard "$@" 9<&-
