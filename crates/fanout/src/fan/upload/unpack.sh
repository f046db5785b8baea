# shellcheck shell=sh disable=SC2154
# Part of upload.sh for hosts without tar: unpacks a plain archive, which plain_archive.rs describes.

# each NAMES COMMAND...: runs the command with the names, which are escaped and contain no pattern.
each() {
    names=$1
    shift
    for W in $names; do
        word "$W"
        set -- "$@" "$W"
    done
    "$@"
}

# Unpacks standard input into the stage. Status 2: the input has ended too early.
unpack() (
    cd "$stage" || exit 1
    while read -r verb a b; do
        case $verb in
        end) exit 0 ;;
        dir) each "$a" mkdir -- ;;
        pipe) each "$a" mkfifo -- ;;
        link) each "$a $b" ln -sT -- ;;
        file)
            word "$b"
            dd bs=131072 iflag=fullblock,count_bytes "count=$a" conv=excl status=none "of=$W"
            ;;
        time) each "$b" touch -h -d "@$a" -- ;;
        user)
            word "${a#*:}"
            [ "$uid" != 0 ] || each "$b" chown -h -- "+$(id -u -- "$W" 2>/dev/null || echo "${a%%:*}")"
            ;;
        group)
            word "${a#*:}"
            [ "$uid" != 0 ] || { [ "$W" ] && each "$b" chgrp -h -- "$W" 2>/dev/null; } || each "$b" chgrp -h -- "+${a%%:*}"
            ;;
        mode) each "$b" chmod -- "$a" ;;
        *) exit 2 ;;
        esac || exit 1
    done
    exit 2
)
