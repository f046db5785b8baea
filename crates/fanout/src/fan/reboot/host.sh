# shellcheck shell=sh disable=SC2016
# The steps of cexec --reboot on a host, which needs no dsau. remote.rs appends the call of one function.
PATH=$PATH:/usr/sbin:/sbin
TASKS=/run/dsau-reboot
PAUSE='test -e /var/opt/dsau/cfengine/state/paused && /opt/dsau/sbin/cfagent --health'
read -r boot_id </proc/sys/kernel/random/boot_id || exit 1

say() { printf 'dsau-reboot %s\n' "$*"; }
say_each() { while IFS= read -r line; do say "$1" "$line"; done; }
has_systemd() { [ -d /run/systemd/system ]; }
has_option() { "$1" --help 2>&1 | grep -q -e "$2"; }
has_policy() { [ -x /opt/dsau/sbin/cfagent ] && [ -e /var/opt/dsau/cfengine/inputs/cfagent.conf ]; }
is_running() { [ ! -s "$1/status" ] && read -r pid <"$1/pid" && kill -s 0 "$pid"; } 2>/dev/null

# The rule of "Facts" in cfshow(8). It prints nothing if the answer is unknown.
reboot_needed() {
    if [ -e /run/reboot-required ] || [ -e /run/reboot-needed ]; then
        say needed yes
        return
    fi
    # A container is younger than its kernel.
    booted=$(($(sed -n 's/^btime //p' /proc/stat) + $(sed 's/.*) //' /proc/1/stat | cut -d ' ' -f 20) / 100))
    for file in /boot/vmlinu* /lib/libc.so.6 /lib64/libc.so.6 "/lib/$(uname -m)-linux-gnu/libc.so.6"; do
        [ -e "$file" ] || continue
        changed=$(stat -L -c %Z "$file") || return
        [ "$changed" -le "$booted" ] || { say needed yes; return; }
    done
    for file in /boot/vmlinu* /var/lib/dpkg/status /var/lib/rpm; do
        [ ! -e "$file" ] || { say needed no; return; }
    done
}

# A unit that is restarted for ever never counts as failed in systemd. Sessions are no services.
failed_units() {
    units=$(systemctl list-units --state=failed,auto-restart --plain --full --no-legend) || say unhealthy 'systemd does not answer'
    printf '%s\n' "$units" | while read -r unit _; do
        case $unit in '' | session-*.scope | user@*.service) ;; *) say unit "$unit" ;; esac
    done
}

# The services that are meant to run all the time. Those of a cluster are judged with it.
daemons() {
    units=$(systemctl list-units --type=service --all --plain --full --no-legend | cut -d ' ' -f 1)
    # shellcheck disable=SC2086 # a list of names
    { systemctl show -p Id,Type,TriggeredBy,UnitFileState,SubState -- $units; echo; } | while IFS='=' read -r key value; do
        case $key=$value in
        Type=dbus | Type=idle | TriggeredBy=?* | Id=corosync* | Id=cmcluster.service | Id=sbd.service) is_ignored=yes ;;
        Id=*) unit=$value ;;
        UnitFileState=*) file=$value ;;
        SubState=*) state=$value ;;
        =)
            case ${is_ignored-}:$file:$state in
            :enabled*:running | :disabled:running | :generated:running) say running "$unit" ;;
            :enabled*:dead) say stopped "$unit" ;;
            esac
            is_ignored='' file='' state=''
            ;;
        esac
    done
}

policy_services() {
    has_option /opt/dsau/sbin/cfagent --health || { say old-agent; return; }
    output=$(/opt/dsau/sbin/cfagent --health 2>&1) ||
        { printf '%s\n' "$output" | grep '^service ' || echo "'cfagent --health' fails"; } | say_each unhealthy
}

cluster() {
    own=$(uname -n | cut -d . -f 1)
    say node "$own"
    [ "$1" != recheck ] || ! crm_node --quorum >/dev/null 2>&1 || cmcheckconf >/dev/null 2>&1
    view=$(cmviewcl -f line 2>&1)
    printf '%s\n' "$view" | say_each status
    [ "$1" != health ] || return 0
    { cmhaltnode -t -f 2>&1 && echo allowed; } | say_each preview
    # No package should move to a node that is under repair.
    for node in $(printf '%s\n' "$view" | sed -n 's/^node:\([^|]*\)|name=.*/\1/p' | grep -vxF "$own"); do
        ssh -n -o BatchMode=yes -o ConnectTimeout=5 "$node" "$PAUSE" 2>/dev/null | grep '^paused' | say_each "pause node $node of its cluster is"
    done
}

# look boot|health|preview|recheck: prints what condition.rs reads.
look() {
    export LC_ALL=C
    # A login script may have left a line open.
    echo
    say boot "$boot_id"
    say hostname "$(uname -n)"
    say uid "$(id -u)"
    if [ "$(id -u)" = 0 ]; then
        ! has_systemd || say system "$(systemctl is-system-running)"
        for task in "$TASKS"/*; do ! is_running "$task" || say task "${task##*/}"; done
        reboot_needed
        if [ "$1" != boot ]; then
            ! has_systemd || { failed_units; daemons; }
            ! has_policy || policy_services
            [ ! -e /etc/cmcluster/cmclconfig ] || cluster "$1"
            eval "$PAUSE" 2>/dev/null | grep '^paused' | say_each pause
            [ ! -S /run/corosync-qnetd/corosync-qnetd.sock ] || say quorum-server
        fi
    fi
    say end
}

# task NAME TEXT [SCRIPT]: runs shell text in a session of its own, with the script on descriptor 9, unless that was done before. Then
# it prints the output, and exits with the status. The task outlives the connection, because an upgrade must not be cut off.
task() {
    dir=$TASKS/$1
    if [ ! -e "$dir/pid" ]; then
        trap '' TERM HUP
        (umask 077 && mkdir -p "$dir" && printf '%s\n' "$2" >"$dir/text" && printf %s "${3-}" >"$dir/script") &&
            : >"$dir/out" && : >"$dir/err" || exit 1
        # The text may contain secrets, so it keeps no name.
        (
            trap - TERM HUP
            exec setsid /bin/sh -c 'exec 8<"$0/text" 9<"$0/script"; rm "$0/text" "$0/script"; /bin/sh /dev/fd/8; echo $? >"$0/status"' "$dir"
        ) </dev/null >>"$dir/out" 2>>"$dir/err" &
        echo $! >"$dir/pid"
        trap - TERM HUP
    fi
    exec 5<"$dir/out" 6<"$dir/err"
    while is_running "$dir"; do
        cat <&5 && cat <&6 >&2
        sleep 0.3 2>/dev/null || sleep 1
    done
    cat <&5 && cat <&6 >&2
    read -r status 2>/dev/null <"$dir/status" || { echo 'dsau: the command was killed, or /run is full' >&2; exit 1; }
    exit "$status"
}

# run_command BOOT_ID NAME TEXT SCRIPT
run_command() {
    [ "$1" = "$boot_id" ] || { echo 'dsau: the host has rebooted before the result of the command was known' >&2; exit 1; }
    shift
    task "$@"
}

# kill_task NAME
kill_task() {
    is_running "$TASKS/$1" || return 0
    kill -s TERM -- "-$pid"
    sleep 2
    kill -s KILL -- "-$pid" 2>/dev/null || :
}

# halt_node RUN. Without --stay-out, an upgrade that restarts cmcluster.service would start the node.
halt_node() {
    stay_out=
    ! has_option cmhaltnode --stay-out || stay_out=--stay-out
    task "$1-halt-$$" "cd / && cmhaltnode -f $stay_out"
}

# start_node RUN
start_node() { task "$1-start-$$" 'cd / && cmrunnode'; }

# reboot_from BOOT_ID
reboot_from() {
    [ "$1" = "$boot_id" ] || return 0
    if has_systemd; then systemctl reboot || [ "$(systemctl is-system-running)" = stopping ]; else reboot; fi
}

# clean_up RUN. The next report of the agent then has a current count of the updates.
clean_up() {
    rm -rf "${TASKS:?}/$1"-*
    rmdir "$TASKS" 2>/dev/null
    ! has_policy || ! has_option /opt/dsau/sbin/cfagent --facts || /opt/dsau/sbin/cfagent --facts
}
