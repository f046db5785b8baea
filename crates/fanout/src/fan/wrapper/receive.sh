# shellcheck shell=sh disable=SC2034,SC2086
# Reads a command and its script from standard input into files without a name, and starts the command.
#
# $1, $2: their sizes     $3: "sudo" or empty     $4: host     $5: rank     $6: what happens on disconnect
# $7, $8: the halves of the end marker            descriptor 8: command and script     9: the script alone
#
# sudo closes all inherited descriptors, so the shell below it opens the files through /proc of this shell.
#
# sudo logs its standard input if log_input is set, and leaves a password unread that it does not need. So cat, as its askpass
# helper, gets the name of a pipe for a prompt. The pipe has the password once: a wrong one is not tried three times.
for x in cat dd head mktemp rm tail wc $3; do
    command -v "$x" >/dev/null || { echo "dsau: $x: command not found; install it on this host" >&2; exit 1; }
done
mask=$(umask)
umask 077
P='' w='' S=''
exec 3<&0 </dev/null
# The line of the password begins with '#', and the next one is meant for other readers.
[ -z "$3" ] || { IFS= read -r P && read -r x; } <&3 || exit 1
P=${P#?}
keep() { mktemp /dev/shm/dsau.XXXXXXXX 2>/dev/null || mktemp; }
if ! { f=$(keep) && exec 8<>"$f" && rm -f "$f" && f=$(keep) && exec 9<>"$f" && rm -f "$f"; }; then
    echo 'dsau: cannot store the script in /dev/shm or /tmp' >&2
    exit 1
fi
umask "$mask"
n=$(($1 + $2))
# head may read beyond its count, as that of BusyBox does, so it serves only if no input follows. Not every dd has iflag.
if [ "$6" != input ]; then
    head -c $n
elif dd iflag=fullblock,count_bytes count=0 status=none </dev/null 2>/dev/null; then
    dd bs=131072 iflag=fullblock,count_bytes count=$n status=none
else
    dd bs=1 count=$n 2>/dev/null
fi <&3 >&8
[ "$(wc -c </dev/fd/8)" -eq $n ] || { echo 'dsau: the script arrived truncated' >&2; exit 1; }
tail -c +$(($1 + 1)) /dev/fd/8 >&9
in=0
if [ "$6" = tied ]; then
    S=setsid s=
    [ -r /proc/$$/stat ] && read -r x x x x x s </proc/$$/stat
    late "$s" 2>/dev/null
fi
[ "$6" != input ] || in=3
if [ "$3" ] && [ -z "$P" ]; then
    # An empty password would count as a failed attempt.
    $S sudo -n -- /bin/sh /proc/$$/fd/8 "$4" "$5" "$6" $$ 3<&- 8<&- 9<&- &
elif [ "$3" ] && is_sudo_rs; then
    printf '%s\n' "$P" | sudo_rs /bin/sh /proc/$$/fd/8 "$4" "$5" "$6" $$ stderr 3<&- 8<&- 9<&- &
elif [ "$3" ]; then
    # shellcheck disable=SC2016
    x='exec 3<&0 </dev/null; SUDO_ASKPASS=$(command -v cat) sudo -A -p /proc/$$/fd/3 -- "$@"; exit $?'
    printf '%s\n' "$P" | $S /bin/sh -c "$x" sh /bin/sh /proc/$$/fd/8 "$4" "$5" "$6" $$ 3<&- 8<&- 9<&- &
else
    $S /bin/sh /dev/fd/8 "$4" "$5" "$6" '' <&$in 3<&- &
fi
p=$! P=
# The watcher kills the command when the connection ends. It cannot signal root: below sudo, prologue.sh does that.
if [ "$6" = tied ]; then
    (
        while read -r x <&3; do :; done
        [ -z "$3" ] || kill -s KILL $$
        kill -s TERM -- -$p
        sleep 2
        kill -s KILL -- -$p
    ) >/dev/null 2>&1 &
    w=$!
fi
wait $p
s=$?
[ -z "$w" ] || kill $w
# prologue.sh appends a byte to show that sudo let it start.
if [ "$3" ] && [ "$(wc -c </dev/fd/8)" -eq $n ]; then
    echo 'dsau: sudo failed: wrong or missing password, or the user is not allowed' >&2
fi
if [ "$7" ]; then
    trap '' PIPE
    printf %s "$8$7$s."
    printf %s "$8$7$s." >&2
fi
exit $s
