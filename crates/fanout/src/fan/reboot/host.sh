# shellcheck shell=sh disable=SC2016,SC2154
# The steps of cexec --reboot on a host, which needs no dsau. scripts.rs puts packages.sh and needed.sh before them, and the call of one
# function after them.
TASKS=/run/dsau-reboot
PAUSE='test -e /var/opt/dsau/cfengine/state/paused && /opt/dsau/sbin/cfagent --health'
read -r boot_id </proc/sys/kernel/random/boot_id || exit 1

say() { printf 'dsau-reboot %s\n' "$*"; }
say_each() { while IFS= read -r line; do say "$1" "$line"; done; }
has_systemd() { [ -d /run/systemd/system ]; }
has_policy() { [ -x /opt/dsau/sbin/cfagent ] && [ -e /var/opt/dsau/cfengine/inputs/cfagent.conf ]; }
is_running() { [ ! -s "$1/status" ] && read -r pid <"$1/pid" && kill -s 0 "$pid"; } 2>/dev/null

# A unit that is restarted for ever never counts as failed in systemd. Sessions are no services.
failed_units() {
    units=$(systemctl list-units --state=failed,auto-restart --plain --full --no-legend) || say unhealthy 'systemd does not answer'
    printf '%s\n' "$units" | while read -r unit _; do
        case $unit in '' | session-*.scope | user@*.service) continue ;; esac
        case $(systemctl show -p TriggeredBy -- "$unit") in
        *.timer | *.timer\ *) say failed-job "$unit" ;;
        *) say unit "$unit" ;;
        esac
    done
}

# The units that are meant to be active all the time. Those of a cluster are judged with it.
lasting_units() {
    units=$(systemctl list-units --type=service,socket,timer,path,mount,automount,swap,target --all --plain --full --no-legend | cut -d ' ' -f 1)
    properties=Id,Type,TriggeredBy,WantedBy,RequiredBy,UnitFileState,ActiveState,SubState,ConditionResult,ConditionTimestampMonotonic
    properties=$properties,NRestarts,ExecMainStartTimestampMonotonic
    IFS=. read -r now _ </proc/uptime
    # shellcheck disable=SC2086 # a list of names
    { systemctl show -p $properties -- $units; echo; } | while IFS='=' read -r key value; do
        case $key=$value in
        Type=idle | Id=corosync* | Id=cmcluster.service | Id=sbd.service) is_ignored=yes ;;
        TriggeredBy=?*) is_triggered=yes ;;
        NRestarts=[1-9]*) was_restarted=yes ;;
        ExecMainStartTimestampMonotonic=[1-9]*) age=$((now + 1 - value / 1000000)) ;;
        Id=*) unit=$value ;;
        Type=*) type=$value ;;
        WantedBy=?* | RequiredBy=?*) is_wanted=yes ;;
        UnitFileState=*) file=$value ;;
        ActiveState=*) active=$value ;;
        SubState=*) state=$value ;;
        ConditionResult=no) is_unmet=yes ;;
        ConditionTimestampMonotonic=[1-9]*) is_tested=yes ;;
        =)
            # A service that crashes every few seconds is active at almost every look, so it has to last half a minute.
            case ${is_ignored-}:${was_restarted-}:${active-}:${age-} in :yes:activ*:? | :yes:activ*:[12]?) say restarting "$unit" ;; esac
            # A service with a socket may exit when it is idle, so it never counts as stopped.
            case ${is_triggered-}:${file-}:${state-} in yes:enabled*:running) ;; yes:*) is_ignored=yes ;; esac
            # The bus starts the first kind on demand. The second is a job for some boots only, such as the first.
            case ${type-}:${is_wanted-}:${is_unmet-}:${is_tested-} in dbus::* | oneshot:*:yes:yes) is_ignored=yes ;; esac
            case ${unit-}:${file-} in *.swap:generated) file=enabled ;; esac
            case ${is_ignored-}:${file-}:${active-}:${state-} in
            *:auto-restart) ;;
            :enabled*:active:* | :enabled*:reloading:* | :disabled:*:running | :generated:*:running) say running "$unit" ;;
            :enabled*:inactive:* | :enabled*:activating:*) say stopped "$unit" ;;
            esac
            unit='' is_ignored='' type='' is_wanted='' file='' active='' state='' is_unmet='' is_tested=''
            is_triggered='' was_restarted='' age=''
            ;;
        esac
    done
}

# The mount points, without those of the kernel, of sessions, containers and snaps, and those that are mounted on demand.
mount_points() {
    on_demand=''
    # These are writable only while somebody has remounted them, as for an upgrade.
    read_only=$(grep -sv '^ *#' /etc/fstab | while read -r _ point _ options _; do
        case ,$options, in *,ro,*) printf ' %s/ ' "${point%/}" ;; esac
    done)
    while read -r _ point type options _; do
        case $type in
        autofs) on_demand="$on_demand $point" && continue ;;
        overlay | squashfs | nsfs | rpc_pipefs | fuse.gvfsd-fuse | fuse.portal | fuse.lxcfs) continue ;;
        esac
        case $point/ in
        /proc/* | /sys/* | /dev/* | /run/* | /tmp/?* | /var/tmp/?* | /snap/?* | /var/snap/?* | */.zfs/snapshot/*) continue ;;
        /var/lib/docker/?* | /var/lib/containers/storage/?* | /var/lib/containerd/?* | /var/lib/kubelet/?* | /var/lib/lx[cd]/?*) continue ;;
        esac
        for top in $on_demand; do case $point/ in "$top"/*) continue 2 ;; esac; done
        say mount "$point"
        case $read_only in *" ${point%/}/ "*) continue ;; esac
        # Since Linux 6.15, an ext4 that has stopped writing after an error keeps the option rw.
        case ,$options, in *,ro,* | *,emergency_ro,*) say read-only "$point" ;; esac
    done </proc/1/mounts
    grep -sv -e '^ *#' -e noauto /etc/fstab | while read -r _ point _; do say fstab "${point%/}"; done
}

unfinished_packages() {
    names=$(dpkg-query -W -f '${db:Status-Status} ${Package}\n' 2>/dev/null | sed -nE 's/^(half-[a-z]*|unpacked) / /p' | head -n 5 | tr -d '\n')
    [ -z "$names" ] || say unfinished "dpkg has not finished with$names; run 'dpkg --configure -a'"
}

# The programs that block a shutdown. Before version 257, systemd lets root pass them.
inhibitors() {
    text='"([^"\\]|\\.)*"'
    busctl --auto-start=no --timeout=10 call org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager \
        ListInhibitors 2>/dev/null | grep -oE "\"[-a-z:]*shutdown[-a-z:]*\" $text $text \"block(-weak)?\"" |
        sed -E "s/^$text ($text) ($text) .*/\2 for \4/"
}

# What a reboot would cut off.
unfinished_work() {
    installers | say_each installer
    ! has_systemd || inhibitors | say_each inhibitor
}

policy_services() {
    output=$(/opt/dsau/sbin/cfagent --health 2>&1) ||
        { printf '%s\n' "$output" | grep '^service ' || echo "'cfagent --health' fails"; } | say_each unhealthy
    printf '%s\n' "$output" | sed -n 's/^in service: //p' | say_each in-service
    printf '%s\n' "$output" | sed -n 's/^drained: //p' | say_each drained
    printf '%s\n' "$output" | sed -n 's/^drained until --undrain: //p' | say_each held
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

# look boot|upkeep|health|recheck|preview: prints what condition.rs reads.
look() {
    export LC_ALL=C
    # A login script may have left a line open.
    echo
    say boot "$boot_id"
    say hostname "$(uname -n)"
    say uid "$(id -u)"
    if [ "$(id -u)" = 0 ]; then
        if has_systemd; then
            system=$(systemctl is-system-running)
            say system "$system"
            case $system in
            initializing | starting) systemctl list-jobs --full --no-legend | sed -nE 's/^ *[0-9]+ +([^ ]+) .* running *$/\1/p' | say_each job ;;
            esac
        fi
        for task in "$TASKS"/*; do ! is_running "$task" || say task "${task##*/}"; done
        [ "$1" = boot ] || unfinished_packages
        if [ "$1" = upkeep ] || [ "$1" = preview ]; then
            find_manager
            [ -z "$manager" ] || say upgrade "${refresh:+$refresh && }$install"
            unfinished_work
            reboot_needed
        fi
        if [ "$1" != boot ] && [ "$1" != upkeep ]; then
            ! has_systemd || { failed_units; lasting_units; }
            mount_points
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

# upgrade_here SCRIPT: the upgrade of the own machine outlives its terminal.
upgrade_here() {
    [ "$(id -u)" = 0 ] || exec /bin/sh -c "$1"
    name=local-$$-$(date +%s)
    (task "$name" '/bin/sh /dev/fd/9' "$1")
    result=$?
    rm -rf "${TASKS:?}/$name"
    exit $result
}

# kill_task NAME
kill_task() {
    is_running "$TASKS/$1" || return 0
    kill -s TERM -- "-$pid"
    sleep 2
    kill -s KILL -- "-$pid" 2>/dev/null || :
}

# halt_node RUN. Without --stay-out, an upgrade that restarts cmcluster.service would start the node.
halt_node() { task "$1-halt-$$" 'cd / && cmhaltnode -f --stay-out'; }

# start_node RUN
start_node() { task "$1-start-$$" 'cd / && cmrunnode'; }

drain() { /opt/dsau/sbin/cfagent --drain; }
undrain() { /opt/dsau/sbin/cfagent --undrain; }

# reboot_from BOOT_ID ANNOUNCEMENT. The status 75 means that other work has begun since the last look.
reboot_from() {
    [ "$1" = "$boot_id" ] || return 0
    [ -z "$(unfinished_work)" ] || return 75
    # The pause lets the log server fetch the line before the shutdown ends its login.
    ! printf '%s\n' "$2" | logger -t dsau -p daemon.notice 2>/dev/null || sleep 1
    has_systemd || { reboot; return; }
    # With /run/nextroot, systemd would only restart the user space.
    SYSTEMCTL_SKIP_AUTO_SOFT_REBOOT=1 systemctl reboot || [ "$(systemctl is-system-running)" = stopping ] && return 0
    [ -z "$(inhibitors)" ] || return 75
    return 1
}

# clean_up RUN. The next report of the agent then has a current count of the updates.
clean_up() {
    rm -rf "${TASKS:?}/$1"-*
    rmdir "$TASKS" 2>/dev/null
    ! has_policy || /opt/dsau/sbin/cfagent --facts
}
