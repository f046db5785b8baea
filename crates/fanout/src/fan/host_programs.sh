# shellcheck shell=sh disable=SC2030,SC2031
# Precedes the scripts of ccp. A host needs only the GNU core utilities; tar, find and xargs are used where they exist,
# because they need far fewer processes.

# need PROGRAM...: ends the script unless all of them exist.
need() {
    for program do
        command -v "$program" >/dev/null && continue
        echo "$program: command not found; install the GNU core utilities (coreutils)" >&2
        exit 1
    done
}

# start_of PATH: enters the home directory of the login if the path is relative. Start-up files, sudo, and sshd for a missing home
# all choose other directories.
start_of() {
    case $1 in /*) return 0 ;; esac
    cd -- "${DSAU_HOME:-${HOME:-/nonexistent}}" 2>/dev/null && return
    echo "$1: cannot enter the home directory of the login; use an absolute path" >&2
    return 1
}

# Other implementations, such as that of BusyBox, lack options. They are installed as links, so only a link is asked.
has_gnu_tar() {
    search=$PATH:
    while [ "$search" ]; do
        program=${search%%:*} search=${search#*:}
        program=${program:-.}/tar
        if [ -f "$program" ] && [ -x "$program" ]; then
            [ -L "$program" ] || return 0
            case $(tar --version 2>/dev/null) in *'GNU tar'*) return 0 ;; esac
            return 1
        fi
    done
    return 1
}

has_findutils() { command -v find >/dev/null && command -v xargs >/dev/null; }

# walk COMMAND PATH: runs COMMAND for PATH and for everything below it, each directory before its content. Follows no link.
walk() {
    "$1" "$2"
    [ -d "$2" ] && [ ! -L "$2" ] || return 0
    for below in "$2"/* "$2"/.[!.]* "$2"/..?*; do
        if [ -e "$below" ] || [ -L "$below" ]; then walk "$1" "$below"; fi
    done
}

# every f|d TOP COMMAND...: as find TOP -type f|d -exec COMMAND... {} +
every() {
    kind=$1 top=$2
    shift 2
    if has_findutils; then
        find "$top" -type "$kind" -exec "$@" {} +
        return
    fi
    (
        count=0 words='' failed=0
        for word do add_word "$word"; done
        fixed=$count fixed_words=$words size=0
        walk add_path "$top"
        run_words
        exit "$failed"
    )
}

# The words of the command are in the variables w1, w2 and so on. $words has only references to them, so eval sees no name.
add_word() {
    count=$((count + 1))
    eval "w$count=\$1"
    words="$words \"\$w$count\""
}

add_path() {
    [ ! -L "$1" ] && test "-$kind" "$1" || return 0
    add_word "$1"
    size=$((size + ${#1} + 100))
    [ "$size" -lt 65536 ] || run_words
}

run_words() {
    [ "$count" = "$fixed" ] || eval "$words" || failed=1
    count=$fixed words=$fixed_words size=0
}
