# Sends files from a host (ccp --rcopy). For each "get NAME" on standard input: an archive of that file or directory in records
# of 10240 bytes, then the SHA-256 of each file in it. $1: "all" to send directories too. NAME is escaped for printf %b.
# Without tar, the archive is that of plain_reader.rs.
# For "list PATTERN": the name of each match, in hexadecimal.
unset CDPATH
export LC_ALL=C
say() { printf 'dsau-ccp %s\n' "$*"; }
refuse() {
    echo "$*" >&2
    say next
    exit 1
}
# member PATH: one member of a plain archive. Sets e if it cannot be read.
member() {
    [ ! -S "$1" ] || [ -L "$1" ] || { echo "$1: socket ignored" >&2; return; }
    about=$(stat -c '%f %s %Y' -- "$1") || { e=1; return; }
    link=. size=0
    case $about in
    a???\ *) link=$(readlink -n -- "$1" && echo .) || { e=1; return; } ;;
    4???\ *) [ -r "$1" ] && [ -x "$1" ] || { echo "$1: Permission denied" >&2; e=1; } ;;
    8???\ *)
        [ -r "$1" ] || { echo "$1: Permission denied" >&2; e=1; return; }
        size=${about#* }
        size=${size% *}
        ;;
    esac
    printf '%s\0%s\0%s\0' "$about" "$1" "${link%.}"
    # A file that shrinks is filled up; its digest then differs.
    [ "$size" = 0 ] || cat -- "$1" /dev/zero 2>/dev/null | head -c "$size"
}
get() {
    W=$(printf %b. "$1")
    s=${W%.}
    case $s in -*) s=./$s ;; esac
    start_of "$s" || { say next && exit 1; }
    [ -e "$s" ] || refuse "$s: No such file or directory"
    if [ -d "$s" ]; then
        [ "$2" = all ] || refuse "$s: a directory, not copied without -r"
    else
        [ -f "$s" ] || refuse "$s: a pipe, socket or device, not copied"
    fi
    [ -r "$s" ] || refuse "$s: Permission denied"
    r=$(readlink -e -- "$s" && echo .) || refuse "$s: cannot be found"
    r=${r%??}
    [ "$r" != / ] || refuse "/: the root directory cannot be copied as a whole"
    cd "${r%/*}/" || refuse "$s: cannot be reached"
    b=./${r##*/}
    e=0
    if has_gnu_tar; then
        say archive
        tar -b20 --format=gnu --hard-dereference --no-unquote -cf - -- "$b" || e=$?
        case $e in 126 | 127) exit 127 ;; [1-9]*) e=1 ;; esac
    else
        say plain archive
        walk member "$b"
        printf '\0'
    fi
    every f "$b" sha256sum -b --
    say end
    exit $e
}
list() {
    W=$(printf %b. "$1")
    s=${W%.}
    # A file that has the pattern as its name wins. A pattern without a match stays as it is, and "get" reports it.
    IFS=
    if ! start_of "$s" 2>/dev/null || [ -e "$s" ]; then set -- "$s"; else set -- $s; fi
    unset IFS
    for s; do say "match $(printf %s "$s" | od -An -v -tx1 | tr -d ' \n')"; done
    say listed
}
need cat od readlink sha256sum stat tr
bad=0
say ready
while read -r verb a; do
    case $verb in
    get)
        (get "$a" "$1")
        case $? in
        0) ;;
        127) echo "cannot run tar; repair or remove it" >&2 && exit 1 ;;
        *) bad=1 ;;
        esac
        ;;
    list) (list "$a") ;;
    done) exit $bad ;;
    esac
done
exit 1
