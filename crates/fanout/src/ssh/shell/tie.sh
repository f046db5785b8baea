# shellcheck shell=sh disable=SC2034,SC2086
# Runs the command with r (start.sh), and kills it when standard input ends.
#
# $2, $3: the halves of the end marker     p: the command     q: its process group     w: the watcher     s: its status
exec 3<&0 4>&1 5>&2
q=$$ g="" s="" S=""
trap : TERM
[ -r /proc/$$/stat ] && read -r x x x x g s </proc/$$/stat
# sshd makes each command the leader of a process group; elsewhere setsid does.
[ "$g" = $$ ] || S=setsid
late "$s" 2>/dev/null
r </dev/null 3<&- 4>&- 5>&- &
p=$!
[ -z "$S" ] || q=$p
exec >/dev/null 2>&1
(
    trap "" TERM
    while read -r x <&3; do :; done
    kill -s TERM -- -$q
    sleep 2
    kill -s KILL -- -$q
) 4>&- 5>&- &
w=$!
wait $p
s=$?
# A signal interrupts the wait, although the command still runs.
while [ $s -gt 128 ] && kill -s 0 $p; do wait $p; s=$?; done
kill -s KILL $w
[ -z "$2" ] || { trap "" PIPE; printf %s "$3$2$s." >&4; printf %s "$3$2$s." >&5; }
exit $s
