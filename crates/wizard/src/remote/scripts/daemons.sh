# shellcheck shell=sh
# Prepended to the scripts that look at the running processes of dsau.
R=${DSAU_ROOT:-}
work=$R/var/opt/dsau/cfengine

# processes_with ARGUMENT: the IDs of the processes of this installation that have that argument. Those of containers are left out.
processes_with() {
    grep -lsxzF -e "$1" /proc/[0-9]*/cmdline | while IFS=/ read -r _ _ pid _; do
        [ "$(readlink "/proc/$pid/ns/pid")" = "$(readlink /proc/self/ns/pid)" ] || continue
        case $(readlink "/proc/$pid/exe") in "$R"/*dsau/bin/dsau*) echo "$pid" ;; esac
    done
}

# is_replaced PID: whether its program is no longer the installed one.
is_replaced() { readlink "/proc/$1/exe" | grep -q ' (deleted)$'; }

# Prints "NAME PID" for each running daemon, and for each relay of the route ssh.
daemons() {
    for name in cfservd cfexecd clogd clog_tail; do
        pid=$(cat "$work/$name.pid" || { [ -z "$R" ] && systemctl show -p MainPID --value "$name"; }) || continue
        [ "$(cat "/proc/$pid/comm")" != "$name" ] || echo "$name $pid"
    done 2>/dev/null
    processes_with --relay | sed 's/^/cflink /'
}

# As daemons, but only those whose program was replaced.
replaced_daemons() {
    daemons | while read -r name pid; do
        ! is_replaced "$pid" || echo "$name $pid"
    done
}
