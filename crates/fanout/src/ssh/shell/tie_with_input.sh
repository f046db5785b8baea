# shellcheck shell=sh disable=SC2034,SC2086,SC2154
# As tie.sh, for a command $C that reads the first $n bytes of standard input.
exec 3<&0 4>&1 5>&2
q=$$ g="" S=""
# shellcheck disable=SC2317 # called by the trap
e() { kill -s TERM -- -$q; sleep 2; kill -s KILL -- -$q; }
trap e USR1
trap : TERM
[ -r /proc/$$/stat ] && read -r x x x x g x </proc/$$/stat
[ "$g" = $$ ] || S=setsid
# The feeder ends with the connection. It cannot know the process group, so it signals this shell. It starts from a
# subshell, because some shells wait for all commands of a pipeline.
({
    trap "" TERM
    head -c $n <&3
    exec >/dev/null
    while read -r x <&3; do :; done
    kill -s USR1 $$
} &) 2>/dev/null 4>&- 5>&- |
    SHLVL=1 $S "${SHELL:-/bin/sh}" -c "$C" 3<&- 4>&- 5>&- &
p=$!
[ -z "$S" ] || q=$p
exec >/dev/null 2>&1 3<&-
wait $p
s=$?
while [ $s -gt 128 ] && kill -s 0 $p; do wait $p; s=$?; done
trap "" USR1
[ -z "$2" ] || { trap "" PIPE; printf %s "$3$2$s." >&4; printf %s "$3$2$s." >&5; }
exit $s
