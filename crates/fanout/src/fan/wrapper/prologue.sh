# shellcheck shell=sh disable=SC2034,SC2086
# Precedes the command that receive.sh starts. $1: host, $2: rank, $3: what happens on disconnect, $4: below sudo, the
# process ID of receive.sh, $5: not empty if standard error is to be taken from there.
export DSAU_HOST="$1" DSAU_RANK="$2"
DSAU_WATCHER=
if [ "$4" ]; then
    echo >>/proc/$4/fd/8
    [ -z "$5" ] || { printf '\ndsau-started\n' >&2 && exec 2>>/proc/$4/fd/2; }
    exec 9</proc/$4/fd/9 </dev/null
    if [ "$3" = input ]; then
        # A file would be read from its beginning, where the password is.
        [ -p /proc/$4/fd/3 ] || { echo 'dsau: cannot pass standard input through sudo: it is not a pipe' >&2; exit 1; }
        exec </proc/$4/fd/3
    fi
    # The login user cannot kill processes of root, so the watcher ends them when receive.sh is gone.
    if [ "$3" != free ] && [ "$3" != input ]; then
        read -r x x x x g x </proc/$$/stat
        (
            trap '' TERM
            while kill -0 $4; do sleep 1; done
            kill -s TERM -- -$g
            sleep 2
            kill -s KILL -- -$g
        ) >/dev/null 2>&1 &
        DSAU_WATCHER=$!
    fi
fi
exec 8<&-
