# shellcheck shell=sh disable=SC2086
# As start.sh, for a command $C of plain words, which saves starting the user's shell.
r() {
    case $BASH_ENV$SHELL in
    /bin/bash | /usr/bin/bash | /bin/sh | /bin/dash | /usr/bin/dash)
        IFS=:
        for d in $PATH; do
            if [ -x "$d/${C%% *}" ]; then
                # Only programs of the system: a script elsewhere may lack an interpreter line and need the user's shell.
                case $d in /bin | /sbin | /usr/bin | /usr/sbin) IFS=" "; SHLVL=1 exec $S $C ;; esac
                break
            fi
        done
        unset IFS ;;
    esac
    SHLVL=1 exec $S "${SHELL:-/bin/sh}" -c "$C"
}
