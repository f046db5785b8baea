# shellcheck shell=sh disable=SC2154
# Pauses the agent around a command (--pause). $pause_reason is set before, and also names the pause: anybody ends it by a later
# command with the same reason that succeeds. A command that is killed never gets to end_pause.
agent=${DSAU_ROOT-}/opt/dsau/sbin/cfagent

# Fails unless the host is paused, and no run is left.
begin_pause() {
    if [ ! -x "$agent" ]; then
        echo 'dsau: the command was not run: this host has no agent to pause' >&2
        return 1
    fi
    said=$("$agent" --pause="$pause_reason" --label="$pause_reason" 2>&1 </dev/null) && return
    printf '%s\n' "$said" 'dsau: the command was not run' >&2
    return 1
}

# end_pause STATUS
end_pause() {
    if [ "$1" != 0 ]; then
        label=$(printf '%s\n' "$pause_reason" | sed "s/'/'\\\\''/g")
        printf '%s\n' "dsau: this host stays paused until the command succeeds; or run: cfagent --resume --label='$label'" >&2
        return "$1"
    fi
    said=$("$agent" --resume --label="$pause_reason" 2>&1 </dev/null) && return
    printf '%s\n' "$said" 'dsau: the command has succeeded, but this host is still paused' >&2
    return 1
}

begin_pause || { [ -z "$DSAU_WATCHER" ] || kill -s KILL "$DSAU_WATCHER"; exit 1; }
