# shellcheck shell=sh
# Unpacks the $1 bytes of standard input, in the format of bundle.rs, into the directory $2.
unpack() {
    cat >"$2/.all"
    [ "$(wc -c <"$2/.all")" -eq "$1" ] || { echo 'the files arrived truncated' >&2; exit 1; }
    while read -r kind mode time size name; do
        to=$2/${name%/}
        if [ "$kind" = d ]; then
            mkdir -p "$to"
        else
            # head may read beyond its count.
            dd bs=131072 iflag=fullblock,count_bytes "count=$size" status=none >"$to"
            chmod "$mode" "$to"
            touch -d "@$time" "$to"
        fi
    done <"$2/.all"
    rm -f "$2/.all"
}
