# shellcheck shell=sh disable=SC2034
# Ends this shell if the connection is gone before the command was started. A login can take so long (a home directory
# that hangs) that the user has given up meanwhile.
#
# $1: the fields of /proc/$$/stat after the fifth, or nothing where there is no /proc. Descriptor 3: standard input.
late() {
    [ "$1" ] && read -r t x </proc/uptime || return 0
    # shellcheck disable=SC2086 # split into fields
    set -- $1
    # Only a shell that is older than two seconds pays for the wait. ${17} is its start time, in ticks.
    [ $((${t%%.*} - ${17} / 100)) -ge 2 ] || return 0
    # The reader gets one second to see the end of the input.
    (while read -r x <&3; do :; done; kill -s KILL $$) &
    r=$!
    sleep 1
    kill $r
    wait $r
}
