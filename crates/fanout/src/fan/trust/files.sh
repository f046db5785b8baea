# Adds lines to the files of ssh in a home directory, and removes the same lines again. Run by /bin/sh, here and on hosts.
#
#   $1 the home directory, encoded; empty: that of this user     $2 add, undo or prune     $3 the group
#   $4 a token: a home directory with a file busy.TOKEN is left alone     $5 the ssh program, encoded
#
# Standard input:
#   key NAME TYPE BLOB COMMENT    a line for authorized_keys: the key of the member NAME; -: of the user who runs csshsetup
#   host NAME KNOWN TYPE BLOB     a host key, pinned under KNOWN, for the host that the user calls NAME
#   move NAME KNOWN               copy what known_hosts has for KNOWN to the group file
#   line NAME FILE TEXT           a line for a known_hosts file that the user has configured
#   kex ALGORITHM[,...]           the order of key exchanges; a single one is put first; default: remove the order
#   forget NAME                   remove what the user's own known_hosts has for the names that 'host NAME' is pinned under
#   stay NAME                     do not prune this member
#   former NAME BLOB              undo the lines of this member in authorized_keys, except that with its present key
#   all, keys                     undo the whole group, or its lines in authorized_keys
#
# Whatever is added outside .ssh/dsau is first recorded in .ssh/dsau/added:
#   made FILE · tail FILE SIZE CKSUM (the file had no newline at its end) · line GROUP NAME FILE TEXT
# Files are replaced atomically. The script can be killed at any moment and run again.
text() { printf '%b.' "$1"; }
h=$(text "$1") ssh=$(text "$5") verb=$2 group=$3 token=$4
h=${h%.} ssh=${ssh%.}
LC_ALL=C
export LC_ALL
umask 077
fail() { echo "$*" >&2; exit 1; }
cd "${h:-$HOME}" || exit 1
d=.ssh/dsau a=.ssh/authorized_keys c=.ssh/config
log=$d/added pins=$d/known_hosts.d/$group conf=$d/config.d/$group hashed=$d/hashed.$group
include='Include dsau/config.d/*'
count=0

# own FILE: moves t.new to FILE, which only csshsetup writes.
own() { sync $d/t.new 2>/dev/null; mv -f $d/t.new "$1" || fail "cannot write $PWD/$1"; }
# journal: records the lines of t.log.
journal() {
    [ ! -e $log ] || cat $log >$d/t.was || exit 1
    [ -e $log ] || : >$d/t.was
    cat $d/t.was $d/t.log | awk '!seen[$0]++' >$d/t.journal || exit 1
    cmp -s $d/t.was $d/t.journal || { sync $d/t.journal 2>/dev/null; mv -f $d/t.journal $log || fail "cannot write $PWD/$log"; }
}
# look FILE: copies FILE to t.old.
look() { if [ -e "$1" ]; then cat "$1" >$d/t.old || exit 1; else : >$d/t.old; fi; }
# replace FILE: replaces FILE by t.new, unless it was changed since look; a symbolic link stays one.
replace() {
    f=$(readlink -f "$1") && [ -n "$f" ] || fail "cannot resolve $PWD/$1"
    rm -f "$f.dsau" && (set -C; : >"$f.dsau") || fail "cannot write $f"
    if [ -e "$f" ]; then
        cp -p "$f" "$f.dsau" && cmp -s "$f" $d/t.old || { rm -f "$f.dsau"; fail "$f was changed concurrently; try again"; }
    fi
    cat $d/t.new >"$f.dsau" && { sync "$f.dsau" 2>/dev/null || :; } && mv -f "$f.dsau" "$f" ||
        { rm -f "$f.dsau"; fail "cannot write $f"; }
}
# append FILE: adds the lines of t.add (NAME TEXT).
append() {
    [ -s $d/t.add ] || return 0
    look "$1"
    : >$d/t.log
    [ -e "$1" ] || echo "made $1" >$d/t.log
    awk -v g="$group" -v f="$1" '{ n = $1; sub(/^[^ ]* /, ""); print "line", (n == "-" ? "-" : g), n, f, $0 }' $d/t.add >>$d/t.log
    cp $d/t.old $d/t.new
    if [ -s $d/t.old ] && [ -n "$(tail -c 1 $d/t.old)" ]; then
        echo "tail $1 $(wc -c <$d/t.old) $(cksum <$d/t.old | cut -d' ' -f1)" >>$d/t.log
        echo >>$d/t.new
    fi
    sed 's/^[^ ]* //' $d/t.add >>$d/t.new
    journal
    replace "$1"
    count=$((count + $(wc -l <$d/t.add)))
}
# without FILE: t.new is t.old without the whole lines that t.lines has; the end of the file stays as it is.
without() {
    grep -vxF -f $d/t.lines $d/t.old >$d/t.new || :
    if [ -s $d/t.new ] && [ -n "$(tail -c 1 $d/t.old)" ]; then
        head -c $(($(wc -c <$d/t.new) - 1)) $d/t.new >$d/t.cut && mv -f $d/t.cut $d/t.new
    fi
    # A newline that was added at the end of the file is removed together with the lines after it.
    set -- "$1" $(awk -v f="$1" '$1 == "tail" && $2 == f { print $3, $4; exit }' $log 2>/dev/null)
    if [ $# = 3 ] && [ "$(wc -c <$d/t.new)" -eq $(($2 + 1)) ] &&
        [ "$(head -c "$2" $d/t.new | cksum | cut -d' ' -f1)" = "$3" ]; then
        head -c "$2" $d/t.new >$d/t.cut && mv -f $d/t.cut $d/t.new
        echo "tail $1" >>$d/t.over
    fi
    count=$((count + $(grep -cxF -f $d/t.lines $d/t.old)))
}
# put FILE: replaces FILE by t.new, or removes it if this script created it and it would be empty.
put() {
    if [ ! -s $d/t.new ] && grep -qxF "made $1" $log 2>/dev/null; then
        rm -f "$1" || fail "cannot remove $PWD/$1"
        echo "made $1" >>$d/t.over
    else
        cmp -s $d/t.old $d/t.new || replace "$1"
    fi
}
# names: the members of the group, one a line.
names() { [ ! -e $conf ] || sed -n 's/^Host //p' $conf | tr ' ' '\n' | sed '/^$/d'; }
# configure: the part of the configuration for the names in t.names, with the key exchanges $1.
configure() {
    learn=
    "${ssh:-ssh}" -G dsau.invalid 2>/dev/null </dev/null | grep -qi '^updatehostkeys \(true\|yes\)$' && learn=1
    # A hashed line does not tell whether it is for another port of these hosts, so those with other keys are copied, unless
    # they are many.
    also=
    cat $pins $d/t.have 2>/dev/null | awk 'NF > 2 { print $3 }' >$d/t.keys
    if grep -s '^|1|' .ssh/known_hosts | grep -vF -f $d/t.keys >$d/t.new && [ "$(wc -l <$d/t.new)" -le 200 ]; then
        cmp -s $d/t.new $hashed || own $hashed
        also=" ~/$hashed"
    else
        rm -f $hashed
    fi
    sort -u $d/t.names | tr '\n' ' ' | fold -s -w 800 | sed 's/ *$//' | {
        echo "# Written by csshsetup, which takes it away again with --undo."
        while read -r line || [ -n "$line" ]; do
            printf 'Host %s\n    UserKnownHostsFile ~/.ssh/dsau/known_hosts.d/%s%s\n' "$line" "$group" "$also"
            printf '    StrictHostKeyChecking yes\n    HashKnownHosts no\n'
            [ -z "$learn" ] || echo '    UpdateHostKeys yes'
            [ -z "$1" ] || printf '    KexAlgorithms %s\n' "$1"
        done
    } >$d/t.new
    cmp -s $d/t.new $conf || own $conf
}
exchanges() { [ ! -e $conf ] || sed -n 's/^ *KexAlgorithms //p' $conf | head -n 1; }
# order ALGORITHM: t.kex gets the allowed key exchanges, this one first; if it is not allowed, the order stays.
order() {
    exchanges >$d/t.kex
    if grep -qis '^[[:space:]]*kexalgorithms' $c; then
        echo "note: KexAlgorithms is already set in $PWD/$c and was not changed"
        return
    fi
    "${ssh:-ssh}" -G dsau.invalid 2>/dev/null </dev/null | sed -n 's/^kexalgorithms //p' | tr ',' '\n' >$d/t.allowed
    if grep -qxF "$1" $d/t.allowed; then
        { echo "$1"; grep -vxF "$1" $d/t.allowed; } | tr '\n' ',' | sed 's/,$//' >$d/t.kex
    else
        echo "note: the key exchange $1 is not allowed by the ssh configuration here"
    fi
}
# elsewhere: if the user has configured other known_hosts files, host keys go to the first of them.
elsewhere() {
    grep -qis '^[[:space:]]*userknownhostsfile' $c /etc/ssh/ssh_config /etc/ssh/ssh_config.d/* || return 0
    awk '$1 == "host" { print $2 }' $d/t.in | sort -u >$d/t.names
    while read -r n; do
        f=$(ssh -G -- "$n" 2>/dev/null </dev/null | sed -n 's/^userknownhostsfile //p')
        f=${f%% *}
        case $f in
        '' | */.ssh/known_hosts | */.ssh/dsau/known_hosts.d/*) continue ;;
        none | /dev/null) echo "note: the ssh configuration here does not store host keys" ;;
        '~/'*) f=${f#??} ;;
        esac
        awk -v n="$n" -v f="$f" '$1 != "host" || $2 != n { print; next }
            f != "none" && f != "/dev/null" { print "line", n, f, $3, $4, $5 }' $d/t.in >$d/t.other
        mv -f $d/t.other $d/t.in
    done <$d/t.names
}

pin() {
    awk '$1 == "host" || $1 == "move" { print $3 }' $d/t.in | sort -u >$d/t.known
    if [ -s $d/t.known ]; then
        mkdir -p $d/known_hosts.d $d/config.d || exit 1
        look $pins
        cp $d/t.old $d/t.have
        # What known_hosts has for a name that is new in the group is copied; ssh-keygen finds hashed lines, too.
        awk 'FILENAME == ARGV[1] { have[$1 ~ /^@/ ? $2 : $1] = 1; next } !($1 in have)' $d/t.old $d/t.known >$d/t.missing
        for f in .ssh/known_hosts .ssh/known_hosts2; do
            [ -s $f ] || continue
            while read -r k; do
                b=${k#\[}
                b=${b%\]:*}
                for n in "$k" "$b"; do
                    ssh-keygen -F "$n" -f $f 2>/dev/null </dev/null | awk -v k="$n" '
                        /^#/ || NF < 3 { next }
                        $1 ~ /^@/ { print $1, k, $3, $4; next }
                        { print k, $2, $3 }'
                    [ "$k" != "$b" ] || break
                done
            done <$d/t.missing >>$d/t.have
            # The same host at other ports: it has the same name in the configuration.
            awk 'function base(k) { sub(/^\[/, "", k); sub(/\]:[0-9]+$/, "", k); return k }
                FILENAME == ARGV[1] { wanted[base($1)] = 1; next }
                /^[ \t]*#/ { next }
                {
                    i = $1 ~ /^@/ ? 2 : 1
                    m = split($i, n, ",")
                    for (j = 1; j <= m; j++)
                        if (n[j] ~ /^\[.*\]:[0-9]+$/ && base(n[j]) in wanted)
                            print (i == 2 ? $1 " " : "") n[j], $(i + 1), $(i + 2)
                }' $d/t.missing $f >>$d/t.have
        done
        awk 'function base(k) { sub(/^\[/, "", k); sub(/\]:[0-9]+$/, "", k); return k }
            function once(text) { if (!(text in told)) { told[text] = 1; print "pin " text } }
            FILENAME == ARGV[1] { old[$0] = 1; next }
            FILENAME == ARGV[2] {
                line[++lines] = $0
                host[lines] = $1 ~ /^@/ ? $2 : $1
                if ($1 == "@revoked") gone[$2, $3, $4] = 1
                else if ($1 ~ /^@/) any[$2] = 1
                else { any[$1] = 1; kind[$1, $2] = 1; have[$1, $2, $3] = 1 }
                next
            }
            $1 == "host" {
                key[++keys] = $0
                if (($3, $4, $5) in gone || (($3, $4) in kind && !(($3, $4, $5) in have))) bad[$2] = 1
            }
            $1 == "move" && $3 in any { taken[$2] = 1; of[base($3)] = 1 }
            END {
                for (i = 1; i <= keys; i++) {
                    split(key[i], w)
                    if (!(w[2] in bad)) { taken[w[2]] = 1; of[base(w[3])] = 1 }
                }
                for (i = 1; i <= lines; i++) if (line[i] in old || base(host[i]) in of) once(line[i])
                for (i = 1; i <= keys; i++) { split(key[i], w); if (!(w[2] in bad)) once(w[3] " " w[4] " " w[5]) }
                for (n in taken) print "name " n
                for (n in bad) print "changed " n
            }' $d/t.old $d/t.have $d/t.in >$d/t.judged
        grep '^changed ' $d/t.judged
        sed -n 's/^pin //p' $d/t.judged >$d/t.new
        count=$((count + $(wc -l <$d/t.new) - $(wc -l <$d/t.old)))
        cmp -s $d/t.old $d/t.new || own $pins
        names >$d/t.were
        sed -n 's/^name //p' $d/t.judged | sort | grep -vxF -f $d/t.were | sed 's/^/took /'
        { cat $d/t.were; sed -n 's/^name //p' $d/t.judged; } >$d/t.names
    else
        names >$d/t.names
    fi
    if [ ! -s $d/t.names ]; then
        grep -q '^kex ' $d/t.in &&
            echo "note: no host of the group $group has a known_hosts file of its own, so its key exchange cannot be set"
        return
    fi
    k=$(awk '$1 == "kex" { print $2; exit }' $d/t.in)
    case $k in
    '') k=$(exchanges) ;;
    default) k= ;;
    *,*) k=${k%,} ;;
    *)
        order "$k"
        k=$(cat $d/t.kex)
        ;;
    esac
    configure "$k"
    if ! grep -qxF "$include" $c 2>/dev/null; then
        look $c
        { echo "$include"; cat $d/t.old; } >$d/t.new
        : >$d/t.log
        [ -e $c ] || echo "made $c" >$d/t.log
        journal
        replace $c
    fi
}

add() {
    chmod go-w .ssh || exit 1
    if [ -n "$fresh" ]; then echo "made .ssh" >$d/t.log; journal; fi
    if grep -q '^key ' $d/t.in; then
        look $a
        awk 'FILENAME == ARGV[1] { if ($1 !~ /^#/) for (i = 1; i <= NF; i++) have[$i] = 1; next }
            $1 == "key" && !($4 in have) { have[$4] = 1; sub(/^key /, ""); print }' $d/t.old $d/t.in >$d/t.add
        append $a
        chmod go-w $a
        [ -z "$(find . -maxdepth 0 -perm /022)" ] || echo "note: $PWD can be written by others, so sshd may ignore its keys"
    fi
    awk '$1 == "forget" { old[$2] = 1 } $1 == "host" { known[$2] = $3 } END { for (n in old) if (n in known) print known[n] }' \
        $d/t.in >$d/t.known
    while read -r k; do
        for f in .ssh/known_hosts .ssh/known_hosts2; do
            ! ssh-keygen -F "$k" -f $f >/dev/null 2>&1 </dev/null || ssh-keygen -R "$k" -f $f >/dev/null 2>&1 </dev/null ||
                fail "cannot remove $k from $PWD/$f"
        done
    done <$d/t.known
    [ -n "$h" ] || elsewhere
    awk '$1 == "line" { print $3 }' $d/t.in | sort -u >$d/t.files
    while read -r file; do
        look "$file"
        awk -v f="$file" 'FILENAME == ARGV[1] { have[$0] = 1; next }
            $1 == "line" && $3 == f { n = $2; sub(/^line [^ ]* [^ ]* /, ""); if (!($0 in have)) print n, $0 }' \
            $d/t.old $d/t.in >$d/t.add
        append "$file"
    done <$d/t.files
    pin
    command -v restorecon >/dev/null && restorecon -R .ssh
    echo "added $count"
}

remove() {
    [ -e $log ] || : >$log
    : >$d/t.over
    : >$d/t.gone
    # Lines in the user's own files: t.gone has FILE TEXT.
    awk -v g="$group" -v a=$a -v prune="$1" -v gone=$d/t.gone '
        FILENAME == ARGV[1] {
            if ($1 == "key") blob[$4] = 1
            if ($1 == "host") drop[$2] = 1
            if ($1 == "former") former[$2] = $3
            if ($1 == "stay") stay[$2] = 1
            if ($1 == "all") all = keys = 1
            if ($1 == "keys") keys = 1
            next
        }
        $1 == "line" {
            if (prune != "") go = $2 == g && !($3 in stay)
            else if ($4 == a) go = ((keys || ($3 in former && $6 != former[$3])) && $2 == g) || ($3 == "-" && $6 in blob)
            else go = $3 in drop || (all && $2 == g)
            if (go) { f = $4; sub(/^line [^ ]* [^ ]* [^ ]* /, ""); print f, $0 >gone; next }
        }
        { print }' $d/t.in $log >$d/t.keep || exit 1
    cut -d' ' -f1 $d/t.gone | sort -u >$d/t.files
    while read -r file; do
        [ -e "$file" ] || { echo "made $file" >>$d/t.over; continue; }
        awk -v f="$file" '$1 == f { sub(/^[^ ]* /, ""); print }' $d/t.gone >$d/t.lines
        look "$file"
        without "$file"
        put "$file"
    done <$d/t.files
    if [ -e $a ]; then
        awk 'FILENAME == ARGV[1] { if ($1 !~ /^#/) for (i = 1; i <= NF; i++) have[$i] = 1; next }
            $1 == "key" && $4 in have { print "left", $3, $4 }' $a $d/t.in
    fi
    # Names of the group, and what is pinned for them.
    if [ -e $conf ]; then
        names | awk -v prune="$1" '
            FILENAME == ARGV[1] {
                if ($1 == "host") drop[$2] = 1
                if ($1 == "stay") stay[$2] = 1
                if ($1 == "all") all = 1
                next
            }
            prune != "" ? $1 in stay : !(all || $1 in drop)' $d/t.in - >$d/t.names
        names | grep -vxF -f $d/t.names >$d/t.went || :
        if [ ! -s $d/t.names ]; then
            count=$((count + $(cat $pins 2>/dev/null | wc -l)))
            rm -f $conf && rm -f $pins $hashed || exit 1
        elif [ -s $d/t.went ]; then
            configure "$(exchanges)"
            look $pins
            awk 'function base(k) { sub(/^\[/, "", k); sub(/\]:[0-9]+$/, "", k); return tolower(k) }
                FILENAME == ARGV[1] { went[tolower($1)] = 1; next }
                FILENAME == ARGV[2] { if ($1 == "host" && $3 != "") went[base($3)] = 1; next }
                !(base($1 ~ /^@/ ? $2 : $1) in went)' $d/t.went $d/t.in $d/t.old >$d/t.new
            count=$((count + $(wc -l <$d/t.old) - $(wc -l <$d/t.new)))
            cmp -s $d/t.old $d/t.new || own $pins
        fi
        sed 's/^/went /' $d/t.went
    fi
    rmdir $d/known_hosts.d $d/config.d 2>/dev/null
    if [ ! -d $d/config.d ] && grep -qxF "$include" $c 2>/dev/null; then
        look $c
        if [ "$(head -n 1 $c)" = "$include" ]; then
            tail -n +2 $c >$d/t.new
        else
            echo "$include" >$d/t.lines
            without $c
        fi
        put $c
    fi
    awk 'FILENAME == ARGV[1] { over[$1, $2] = 1; next } !(($1, $2) in over && $1 != "line")' $d/t.over $d/t.keep >$d/t.journal
    cmp -s $d/t.journal $log || mv -f $d/t.journal $log || exit 1
    echo "removed $count"
    if [ ! -d $d/config.d ] && ! grep -q '^line ' $log; then
        made=$(grep -xF 'made .ssh' $log)
        rm -f $d/t.* $log $d/lock
        rmdir $d 2>/dev/null
        [ -z "$made" ] || rmdir .ssh 2>/dev/null
    fi
}

locked() {
    flock 9 || fail "cannot lock $PWD/$d"
    # The lock goes away with the directory when all is undone.
    [ $d/lock -ef /proc/self/fd/9 ] || return 1
    begun=1
    cat >$d/t.in || exit 1
    if [ -n "$token" ] && [ -e "$d/busy.$token" ]; then
        echo self
    else
        case $verb in
        add) add ;;
        undo) remove '' ;;
        prune) remove prune ;;
        *) fail "unknown command '$verb'" ;;
        esac
    fi
    rm -f $d/t.* 2>/dev/null
    exit 0
}

fresh= begun= tries=0
while [ $tries -lt 100 ]; do
    if [ "$verb" = add ]; then
        mkdir .ssh 2>/dev/null && fresh=1
        mkdir -p $d 2>/dev/null
    elif [ ! -d $d ]; then
        cat >/dev/null
        echo removed 0
        exit 0
    fi
    locked 9>>$d/lock
    [ -z "$begun" ] || exit 1
    tries=$((tries + 1))
done
fail "cannot write in $PWD/$d"
