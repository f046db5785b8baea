# shellcheck shell=sh
# Precedes a command that runs as another user (--sudo-user). $1: host, $2: rank, $3: a file that sets directory and variables,
# $4: the home directory of the login, if it is needed, $5: not empty if a script is on standard input.
export DSAU_HOST="$1" DSAU_RANK="$2"
[ -z "$4" ] || export DSAU_HOME="$4"
x=$(cat "$3") && rm -f "$3" || exit 1
# The home directory of the login user may be closed to this one.
[ -x . ] || cd 2>/dev/null || cd / || exit 1
# This user cannot open the login user's copy of the script.
if [ "$5" ]; then
    f=$(mktemp /dev/shm/dsau.XXXXXXXX 2>/dev/null || mktemp) && exec 9<>"$f" && rm -f "$f" && cat >&9 || exit 1
    exec </dev/null
fi
eval "$x"
