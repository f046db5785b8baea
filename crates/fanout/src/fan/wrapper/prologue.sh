# shellcheck shell=sh disable=SC2034,SC2086
# Precedes the command that receive.sh starts. $1: host, $2: rank, $3: what happens on disconnect, $4: below sudo, the
# process ID of receive.sh.
export DSAU_HOST="$1" DSAU_RANK="$2"
w=
if [ "$4" ]; then
    echo >>/proc/$4/fd/8
    exec 9</proc/$4/fd/9 </dev/null
    # The login user cannot kill processes of root, so the watcher ends them when receive.sh is gone.
    if [ "$3" != free ]; then
        read -r x x x x g x </proc/$$/stat
        (
            trap '' TERM
            while kill -0 $4; do sleep 1; done
            kill -s TERM -- -$g
            sleep 2
            kill -s KILL -- -$g
        ) >/dev/null 2>&1 &
        w=$!
    fi
fi
exec 8<&-
