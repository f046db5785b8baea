# Receives a copy on a host (ccp). Reads requests on standard input and answers on standard output, in lines that begin with
# dsau-ccp. The answers to look, list, links, hash and much are records, a line each with NUL for a newline, up to "end".
#
# $1: target; $2: "into" if it must be a directory, else "as"; $3: name of a single source; $4: "keep" to keep owner and
# times of the source. $1, $3 and all names in lines are escaped for printf %b.
#
# A request ends with its names in one of three forms: "N", then N bytes with NUL after each name; "=N", then N bytes with a
# newline after each name, for printable ASCII only; or "-" and the names in the line itself. A host without xargs gets "+" in
# the place of "N": as "-", but the names may contain newlines.
#
# Starting a process takes about a millisecond, so the shell does what it can by itself. It reads byte by byte, though, with
# a system call for each.
unset CDPATH IFS
NEWLINE='
'
umask 077
export LC_ALL=C
stage=
# After the first signal, or an error, no other may keep this shell from removing the stage.
ignore() { trap '' HUP INT PIPE TERM; }
fail() {
    [ -z "$stage" ] || ignore
    echo "$*" >&2
    exit 1
}
say() { printf 'dsau-ccp %s\n' "$*"; }
word() {
    case $1 in
    *\\*)
        W=$(printf %b. "$1")
        W=${W%.}
        ;;
    *) W=$1 ;;
    esac
}
# asked FORM NAMES COMMAND...: runs the command with the names of a request.
asked() {
    n=$1 names=$2
    shift 2
    set -f
    case $n in
    [-+])
        for W in $names; do
            word "$W"
            set -- "$@" "$W"
        done
        ;;
    =*)
        names=$(take "${n#=}")
        IFS=$NEWLINE
        set -- "$@" $names
        unset IFS
        ;;
    esac
    set +f
    case $n in
    [0-9]*) take "$n" | xargs -0r "$@" ;;
    *) "$@" ;;
    esac 2>/dev/null
}
# take N: copies exactly N bytes of standard input.
take() { dd bs=131072 iflag=fullblock,count_bytes "count=$1" status=none; }
say started
need dd mkdir mv readlink rm sha256sum stat tr
# What this host lacks, for the sender.
lacks=
has_gnu_tar || lacks=' no-tar'
has_findutils || lacks="$lacks no-xargs"
word "$3"
source=$W
word "$1"
target=$W
keep=$4
name=
case $target in -*) target=./$target ;; esac
start_of "$target" || exit 1
if [ -d "$target" ]; then
    P=$target
elif [ "$2" = into ]; then
    [ ! -e "$target" ] || fail "$target: not a directory"
    fail "$target: no such directory"
else
    case $target in
    */*) P=${target%/*}/ name=${target##*/} ;;
    *) P=. name=$target ;;
    esac
    [ -d "$P" ] || fail "${P%/}: no such directory"
fi
cd -P -- "$P" || exit 1
P=${PWD%/}
uid= gid=
while [ ! "$gid" ] && read -r k x id x; do
    case $k in
    Uid:) uid=$id ;;
    Gid:) gid=$id ;;
    esac
done </proc/self/status
[ "$uid" ] && [ "$gid" ] || fail "/proc is not mounted, but is needed to copy"

# Removes the stage. Large files that did not arrive whole are kept for the next copy, which resumes them.
leave() {
    [ "$stage" ] || return 0
    ignore
    cd /
    for f in "$stage"/p/*; do
        [ ! -s "$f" ] || mv -fT -- "$f" "$P/.ccp.part.${f##*/}"
    done
    rm -rf "$stage"
}
stage() {
    [ -z "$stage" ] || return 0
    trap leave EXIT
    trap 'ignore; exit 1' HUP INT PIPE TERM
    # Nobody can guess this name and make the directory first.
    read -r new </proc/sys/kernel/random/uuid || exit 1
    stage=$P/.ccp.$new
    # The second and third fail because of the first.
    why=$(mkdir "$stage" "$stage/d" "$stage/p" 2>&1) || { why=${why%%"$NEWLINE"*} && fail "${P:-/}: ${why##*: }"; }
    for f in .ccp.part.*; do
        [ -f "$f" ] && [ ! -L "$f" ] && s=$(stat -c %u:%Y -- "$f") && now=$(date +%s) || continue
        [ "${s%:*}" != "$uid" ] || [ $((now - ${s#*:})) -lt $((7 * 86400)) ] || rm -f -- "$f"
    done 2>/dev/null
}

# part KEY: takes over what an earlier copy left of a file. It must be a plain file of this user with a single link.
part() {
    stage
    s=0
    if [ -e "$P/.ccp.part.$1" ] && mv -fT -- "$P/.ccp.part.$1" "$stage/p/$1" 2>/dev/null; then
        s=$(stat -c %F:%h:%u:%s -- "$stage/p/$1")
        case $s in
        "regular file:1:$uid:"*) s=${s##*:} ;;
        *)
            rm -rf "$stage/p/$1"
            s=0
            ;;
        esac
    fi
    say part "$1" "$s"
}

# enter DIR: changes to a directory before anything in it is touched, and refuses when a link leads elsewhere.
# mount_id: sets M to the mount of this directory. No rename leaves a mount, even for the same device.
# move FILE NAME: a rename, from the device $dev and the mount $MOUNT.
ENTER='
    mount_id() {
        M=
        { while read -r k M && [ "$k" != mnt_id: ]; do :; done </proc/self/fdinfo/7; } 2>/dev/null 7<.
    }
    is_on_mount() { mount_id; [ "$M" = "$MOUNT" ]; }
    enter() {
        [ ! -L "$1" ] || { echo "$1: is a symbolic link, not a directory" >&2; return 1; }
        cd -P -- "$1/" || return 1
        [ "$PWD" = "${1:-/}" ] ||
            { echo "$1: a parent of this directory is a symbolic link" >&2; return 1; }
    }
    label() {
        [ ! -e /sys/fs/selinux/enforce ] || [ ! -e "$2" ] || chcon -h --reference="$2" -- "$1" 2>/dev/null
    }
    move() {
        if is_on_mount && [ "$(stat -c %d .)" = "$dev" ]; then
            mv -fT -- "$1" "$2"
        else
            # Another file system is mounted here: copy to it first, then rename.
            n=$(mktemp -d ./.ccp.XXXXXXXXXX) || return 1
            mv -fT -- "$1" "$n/f" && mv -fT -- "$n/f" "$2"
            set -- $?
            rm -rf "$n"
            return $1
        fi
    }'
# Moves directories from the stage into their places. $0: the target; $1: the stage; $2: its device; then directories,
# relative to both.
PLACE=$ENTER'
    T=$1 dev=$2 e=0
    shift 2
    for s do
        s=${s#.} t=$0${s%/}
        [ -d "$T/d$s" ] || continue
        if [ ! -e "$t/" ] && [ ! -L "$t" ]; then
            (enter "${t%/*}" && move "$T/d$s" "./${t##*/}") || e=1
            continue
        fi
        (
            enter "$t" || exit 1
            e=0
            if [ ! -e /sys/fs/selinux/enforce ] && command -v find >/dev/null && is_on_mount && [ "$(stat -c %d .)" = "$dev" ]; then
                exec find "$T/d$s" -mindepth 1 -maxdepth 1 ! -type d -exec mv -f -t . -- {} +
            fi
            for f in "$T/d$s"/* "$T/d$s"/.*; do
                [ -d "$f" ] && [ ! -L "$f" ] && continue
                [ -e "$f" ] || [ -L "$f" ] || continue
                label "$f" "./${f##*/}"
                move "$f" "./${f##*/}" || e=1
            done
            exit $e
        ) || e=1
    done
    exit $e'
export PLACE

# The requests in x: own before files are put in place, the others after it.
before() {
    while read -r verb n a b; do
        [ "$verb" = own ] || continue
        word "$n"
        chown -h -- "$a" "$stage/d/$W" 2>/dev/null && chmod -- "$b" "$stage/d/$W" ||
            fail "$W: cannot keep the owner and group of the old file, so nothing was replaced; -p does not keep them"
    done <"$stage/x"
}
# no_mount_in DIR: fails if a file system is mounted on or below it, which rm would empty.
no_mount_in() {
    [ -d "$1" ] && [ ! -L "$1" ] || return 0
    while read -r x x x x m x; do
        point=
        # The kernel writes blanks and backslashes as three octal digits.
        while [ "${m#*\\}" != "$m" ]; do
            point=$point${m%%\\*} m=${m#*\\}
            word "\\0${m%"${m#???}"}"
            point=$point$W m=${m#???}
        done
        case $point$m/ in "$1"/*) echo "$1: not removed: a file system is mounted on $point$m" >&2 && return 1 ;; esac
    done </proc/self/mountinfo
}
after() {
    while read -r verb n a b c d; do
        word "$n"
        t=$P/$W
        case $verb in
        time) (enter "${t%/*}" && touch -h -d "$a" -- "./${t##*/}") || bad=1 ;;
        dir)
            # With fewer than five digits, chmod keeps the set-group-ID bit.
            (
                word "$b"
                enter "$t" && { [ "$uid" != 0 ] || chown -- "$W" . 2>/dev/null || chown -- "$c" .; } &&
                    chmod -- "00$a" . && touch -d "$d" .
            ) || bad=1
            ;;
        gone) [ $bad = 1 ] || (enter "${t%/*}" && no_mount_in "$t" && rm -rf -- "./${t##*/}") || bad=1 ;;
        esac
    done <"$stage/x"
}

# Compares the digests of what arrived. For much data openssl needs a tenth of the time; if it is missing or finds a
# difference, sha256sum decides.
check() {
    if [ "$1" = much ] && command -v openssl >/dev/null && command -v cmp >/dev/null; then
        if [ "$alone" ]; then
            openssl dgst -sha256 -r -- "./$source"
        else
            cut -c67- ../m | tr '\n' '\0' | xargs -0 openssl dgst -sha256 -r --
        fi 2>/dev/null | cmp -s - ../m && return 0
    fi
    sha256sum -c --quiet ../m >&2
}

# A single file needs no directories.
put_alone() {
    sync "./$source" 2>/dev/null
    to=./${name:-$source}
    from=./${stage##*/}/d/$source
    enter "$P" || return 1
    label "$from" "$to"
    mv -fT -- "$from" "$to" || return 1
    sync . 2>/dev/null || :
}

untar() {
    if [ "$keep" != keep ]; then
        how='--no-same-owner -m'
    elif [ "$uid" = 0 ]; then
        how=--same-owner
    else
        how=--no-same-owner
    fi
    # tar prints a dot for each record that it has read, so that the sender does not fill the buffer of sshd.
    [ "$1" != much ] || how="$how --checkpoint=1 --checkpoint-action=dot"
    say go
    # Large records need fewer system calls.
    tar -b 256 -xpf - $how -C "$stage"
    case $? in
    0) ;;
    126 | 127) fail "cannot run tar; repair or remove it" ;;
    *) fail "the copy arrived truncated" ;;
    esac
}

put() {
    stage
    case $lacks in
    *no-tar*)
        unpack
        case $? in
        0) ;;
        2) fail "the copy arrived truncated" ;;
        *) fail "cannot store the copy in ${P:-/}" ;;
        esac
        ;;
    *) untar "$1" ;;
    esac
    # The list m is last in the archive: without it the stream was cut, even if tar saw no error.
    [ -f "$stage/m" ] || fail "the copy arrived truncated"
    if [ -e "$stage/r" ]; then
        while read -r k n; do
            word "$n"
            # Restores the time that tar gave the directory.
            in=
            case $W in */*) [ "$keep" != keep ] || in=$stage/d/${W%/*} ;; esac
            [ ! "$in" ] || touch -r "$in" "$stage/t" || exit 1
            cp --attributes-only --preserve=mode,ownership,timestamps -- "$stage/d/$W" "$stage/p/$k" &&
                mv -fT -- "$stage/p/$k" "$stage/d/$W" || exit 1
            [ ! "$in" ] || touch -r "$stage/t" "$in" || exit 1
        done <"$stage/r"
    fi
    cd "$stage/d" || exit 1
    mount_id
    export MOUNT="$M"
    alone=
    [ ! "$source" ] || [ ! -f "./$source" ] || [ -L "./$source" ] || alone=1
    [ ! -s ../m ] || check "$1" || fail "the copy does not match what was sent"
    bad=0
    [ ! -s ../x ] || before
    if [ "$alone" ]; then
        put_alone || bad=1
    elif [ "$1" = few ]; then
        put_few
    else
        put_all
    fi
    [ ! -s "$stage/x" ] || after
    exit $bad
}

# For a few plain files in directories that exist: without find.
put_few() {
    set --
    while IFS= read -r n; do
        set -- "$@" "${n#*\*./}"
    done <../m
    sync -- "$@" 2>/dev/null
    # The directories, and whether all are on one device.
    for n do
        t=$P/$n
        set -- "$@" "${t%/*}/"
        shift
    done
    one=1 dev=
    for n in $(stat -c %d -- . "$@"); do
        [ "${dev:=$n}" = "$n" ] || one=
    done
    while IFS= read -r n; do
        n=${n#*\*./}
        t=$P/$n to=./${n##*/}
        (
            enter "${t%/*}" || exit 1
            label "$stage/d/$n" "$to"
            if [ "$one" ] && is_on_mount; then
                mv -fT -- "$stage/d/$n" "$to"
            else
                move "$stage/d/$n" "$to"
            fi
        ) || bad=1
    done <../m
    sync -- "$@" 2>/dev/null
}

put_all() {
    every f . sync 2>/dev/null
    if [ "${name:-$source}" != "$source" ] && { [ -e "./$source" ] || [ -L "./$source" ]; }; then
        mv -T -- "./$source" "./$name" || exit 1
    fi
    every d . /bin/sh -c 'eval "$PLACE"' "$P" "$stage" "$(stat -c %d .)" || bad=1
    # The directories that are left in the stage are those whose files were moved.
    every d . /bin/sh -c 'cd -- "$0/" && exec sync -- "$@"' "$P" 2>/dev/null
}

print0() { printf '%s\0' "$1"; }
walk_all() { for top do [ ! -e "$top" ] && [ ! -L "$top" ] || walk print0 "$top"; done; }

eval "$ENTER"
# Looking up the names of owners takes longer than everything else, so it is done only where owners are kept.
look='%f %s %u %g -:-:%.9Y %n'
[ "$keep" != keep ] || look='%f %s %u %g %U:%G:%.9Y %n'
# New files may get the group of this directory: no old file then has the right one without a chown.
[ ! -g . ] || gid=4294967295
say ready "$uid:$gid" "${name:+as}$lacks"
while read -r verb a b c; do
    case $verb in
    look)
        case $a in
        [-=]*) asked "$a" "$b $c" stat --printf "$look\n" -- ;;
        *) asked "$a" "$b $c" stat --printf "$look\0" -- | tr '\n\0' '\0\n' ;;
        esac
        ;;
    list)
        case $lacks in
        *no-xargs*) asked "$a" "$b $c" walk_all ;;
        *) asked "$a" "$b $c" /bin/sh -c 'exec find "$@" -print0' sh ;;
        esac | tr '\n\0' '\0\n'
        ;;
    links) asked "$a" "$b $c" readlink -z -- | tr '\n\0' '\0\n' ;;
    hash) asked "$a" "$b $c" sha256sum -b -- ;;
    much)
        if command -v openssl >/dev/null; then
            asked "$a" "$b $c" openssl dgst -sha256 -r --
        else
            asked "$a" "$b $c" sha256sum -b --
        fi
        ;;
    end) say end ;;
    part) part "$a" ;;
    raw)
        dd bs=131072 iflag=fullblock,count_bytes oflag=seek_bytes "seek=$b" "count=$c" conv=notrunc status=none \
            of="$stage/p/$a" || { rm -f "$stage/p/$a"; exit 1; }
        ;;
    size) truncate -s "$b" -- "$stage/p/$a" || exit 1 ;;
    do)
        stage
        take "$a" >"$stage/x" || exit 1
        ;;
    put) put "$a" ;;
    done) exit 0 ;;
    esac
done
fail "the copy arrived truncated"
