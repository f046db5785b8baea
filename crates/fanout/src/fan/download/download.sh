# Sends files from a host (ccp --rcopy). For each "get NAME" on standard input: an archive of that file or directory in records
# of 10240 bytes, then the SHA-256 of each file in it. $1: "all" to send directories too. NAME is escaped for printf %b.
# For "list PATTERN": the name of each match, in hexadecimal.
unset CDPATH
export LC_ALL=C
say() { printf 'dsau-ccp %s\n' "$*"; }
refuse() {
    echo "$*" >&2
    say next
    exit 1
}
get() {
    W=$(printf %b. "$1")
    s=${W%.}
    case $s in -*) s=./$s ;; esac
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
    say archive
    e=0
    tar -b20 --format=gnu --hard-dereference --no-unquote -cf - -- "$b" || e=1
    find "$b" -type f -exec sha256sum -b -- {} +
    say end
    exit $e
}
list() {
    W=$(printf %b. "$1")
    s=${W%.}
    # A file that has the pattern as its name wins. A pattern without a match stays as it is, and "get" reports it.
    IFS=
    if [ -e "$s" ]; then set -- "$s"; else set -- $s; fi
    unset IFS
    for s; do say "match $(printf %s "$s" | od -An -v -tx1 | tr -d ' \n')"; done
    say listed
}
bad=0
say ready
while read -r verb a; do
    case $verb in
    get) (get "$a" "$1") || bad=1 ;;
    list) (list "$a") ;;
    done) exit $bad ;;
    esac
done
exit 1
