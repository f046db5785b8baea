# shellcheck shell=sh disable=SC2086,SC2154
# Precedes receive.sh when that needs sudo. sudo-rs 0.2.5 takes the end of its input for further passwords, so one
# wrong password would count as three failed attempts. Here its input stays open, and it is killed when it asks again.

# The command opens standard error anew through /proc, which works for a pipe but not for a socket.
is_sudo_rs() {
    [ -p /proc/$$/fd/2 ] || return 1
    case $(sudo -V 2>&1) in sudo-rs*) return 0 ;; esac
    return 1
}

# sudo_rs COMMAND...: standard input is a pipe with the password.
sudo_rs() {
    exec 4>/dev/fd/0 5<&0 6>&1
    # The limit is for a question that is not recognised.
    sleep 30 >&4 2>&4 6>&- &
    h=$!
    exec 4>&-
    {
        # In a subshell, so that this shell's "Killed" is not shown.
        (exec /bin/sh -c 'echo $$ >&2; exec "$@"' sh $S sudo -S -p 'dsau-asks
' -- "$@" 2>&1 >&6 5<&- 6>&-)
        printf '\ndsau-status %s\n' $?
    } <&5 2>/dev/null | {
        read -r p
        asked=
        while IFS= read -r l; do
            case $l in
            *dsau-asks) [ -z "$asked" ] || kill -s KILL "$p" $h 2>/dev/null; asked=1 l= ;;
            # The rest of the question: "] Password: ".
            '] '*) l=${l#*: } ;;
            dsau-started) kill $h 2>/dev/null; h='' l= ;;
            'dsau-status '*) break ;;
            esac
            [ -z "$l" ] || printf '%s\n' "$l" >&2
        done
        # Unless prologue.sh has started, sudo has failed.
        [ -z "$h" ] || { kill $h 2>/dev/null; exit 1; }
        exit "${l#* }"
    }
}
