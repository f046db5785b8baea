# shellcheck shell=bash
# Shared by demo and demo-ha, which define 'lab'.

# on_terminal HOST LINE: runs the line on a terminal of that host, because cfrun and others print something else into a pipe.
# Without a terminal here, it prints what would remain on the screen: no progress lines, no colours.
on_terminal() {
    if [ -t 0 ] && [ -t 1 ]; then
        lab sh "$1" "$2"
        return
    fi
    local -
    set -o pipefail
    lab sh "$1" script --quiet --return --command "$2" /dev/null </dev/null |
        sed --unbuffered 's/\r*$//; s/.*\r//; s/\x1b\[[0-9;]*[mK]//g'
}
