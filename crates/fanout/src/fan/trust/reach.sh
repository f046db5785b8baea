# shellcheck shell=sh
# Tries ssh from this host to others, eight at a time. Standard input has a line "PORT USER NAME" for each; "-" is the default.
started=0
while read -r port user host; do
    set -- -T -a -x -o BatchMode=yes -o StrictHostKeyChecking=yes -o ConnectTimeout=10 -o LogLevel=ERROR
    [ "$port" = - ] || set -- "$@" -p "$port"
    [ "$user" = - ] || set -- "$@" -l "$user"
    if error=$(ssh -n "$@" -- "$host" true 2>&1); then
        echo "ok $host"
    else
        echo "no $host $(printf %s "$error" | tail -n 1)"
    fi &
    started=$((started + 1))
    [ $((started % 8)) -ne 0 ] || wait
done
wait
