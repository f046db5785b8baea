# shellcheck shell=bash
# What the scenarios and benches/rollout share. The lab is taken down at exit, unless KEEP is set.
#
#   ROOT          the installation that hosts get; by default that of 'make lab-root'
#   ON_TIMEOUT    seconds after which 'on' ends a command; T overrides it for one call
#   ON_ERREXIT    if set, a line of 'on' ends at its first failing command, and reads no input
#   POLL          seconds between the tries of 'within' and 'soon' (0.3)
#   DRIVER        the command that makes the hosts, as an array; by default tests/lab/lab

PROJECT=$(readlink -f "${BASH_SOURCE[0]%/*}/../..")
ROOT=${ROOT:-$PROJECT/target/lab-root}
NAME=${0##*/}$$
DRIVER=("$PROJECT/tests/lab/lab" -n "$NAME")
MASTER=/var/opt/dsau/cfengine_master
scratch=$(mktemp -d)

# Hosts

lab() { "${DRIVER[@]}" "$@"; }

# on HOST LINE, or on HOST WORD...
on() {
    local limit=${T:-${ON_TIMEOUT-}}
    local command=(${limit:+timeout "$limit"} "${DRIVER[@]}" sh)
    if [ -n "${ON_ERREXIT-}" ]; then "${command[@]}" "$1" "set -e; $2" </dev/null; else "${command[@]}" "$@"; fi
}

# logins HOST...: root of each of these hosts may log in to all of them, as after 'csshsetup -r'.
logins() {
    local host keys='' known=''
    for host; do
        lab sh "$host" '[ -e /root/.ssh/id_ed25519 ] || ssh-keygen -q -t ed25519 -N "" -f /root/.ssh/id_ed25519'
        keys+=$(lab sh "$host" 'cat /root/.ssh/id_ed25519.pub')$'\n'
        known+="$host,$host.lab.example.com $(lab sh "$host" 'cut -d" " -f1,2 /etc/ssh/ssh_host_ed25519_key.pub')"$'\n'
    done
    for host; do
        lab sh "$host" 'cat >/root/.ssh/authorized_keys' <<<"$keys"
        lab sh "$host" 'cat >/root/.ssh/known_hosts; rm -rf /root/.ssh/known_hosts.d' <<<"$known"
    done
}

# up HOST[:KIND]...: starts hosts that may log in to each other.
up() {
    lab -r "$ROOT" up "$@" >/dev/null
    logins "${@%:*}"
}

# before_down STATUS: a scenario redefines it to print logs after a failure, or to clean up.
before_down() { :; }

# The nodes of 'start_cluster'.
cluster_nodes=()

# A command of the cluster only says that a package has failed. The reason is on the node, and goes with the lab.
show_package_logs() {
    local node
    for node in "${cluster_nodes[@]}"; do
        T=15 on "$node" 'tail -v -n 25 /var/adm/cmcluster/log/*.log || :; crm_mon -1 --include=none,failures' </dev/null 2>&1 |
            sed "s/^/$node: /"
    done
}

finish() {
    local status=$?
    trap - EXIT ERR
    [ "$status" = 0 ] || show_package_logs >&2 || :
    before_down $status >&2 || :
    [ -n "${KEEP-}" ] || lab down || status=1
    rm -rf "$scratch"
    exit $status
}
trap finish EXIT
trap 'exit 130' INT TERM

# guide_script [--plain] FILE SECTION: the commands of a section of that guide, which compare their output with the one that it shows.
guide_script() { (cd "$PROJECT/share/doc" && "$PROJECT/tests/guide" script "$@"); }

# signal_schedulers STOP|CONT HOST...: a scheduled run could make a change before the command of a guide whose output shows it.
signal_schedulers() {
    local host
    for host in "${@:2}"; do must "$host" "kill -$1 \$(cat /var/opt/dsau/cfengine/cfexecd.pid)"; done
}

# Checks

current_part='' failed=0

# fail TEXT: ends the scenario.
fail() {
    echo "${0##*/}: $*" >&2
    exit 1
}

# wrong TEXT: counts a failure of the current part, which continues.
wrong() {
    printf '%s: %s: %s\n' "${0##*/}" "${current_part:-setup}" "$*" >&2
    failed=$((failed + 1))
}

# must HOST LINE: shows the output only if the line fails. That ends the scenario, except within run_parts.
must() {
    # A file, because a daemon that the line starts would keep a pipe open.
    local output=$scratch/must.$BASHPID
    on "$@" >"$output" 2>&1 && return
    printf '%s# %s\n%s\n' "$1" "$2" "$(cat "$output")" >&2
    [ -n "$current_part" ] || exit 1
    return 1
}

# within SECONDS COMMAND...: repeats the command until it succeeds.
within() {
    local end=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$end" ] || return 1
        sleep "${POLL:-0.3}"
    done
}

# soon SECONDS HOST LINE: ends the scenario unless the line succeeds in time. It is then run once more, to show what it prints.
soon() {
    within "$1" on "$2" "$3" && return
    on "$2" "$3" </dev/null >&2 || :
    fail "not within $1 s: $2# $3"
}

# run_parts CHECK NAME...: calls each function, then CHECK, and exits with 1 if one failed. Every command that fails outside a
# condition counts, so a part whose fault could not be injected does not pass.
run_parts() {
    local check=$1 part_start failed_before
    shift
    echo "set up in $SECONDS s"
    set +e -E
    trap '[ "$BASH_SUBSHELL" != 0 ] || wrong "line $LINENO failed: $BASH_COMMAND"' ERR
    for current_part; do
        part_start=$SECONDS failed_before=$failed
        "$current_part"
        "$check"
        printf '%-30s %4d s  %s\n' "$current_part" $((SECONDS - part_start)) "$([ "$failed" = "$failed_before" ] && echo passed || echo FAILED)"
    done
    trap - ERR
    set -e +E
    [ "$failed" = 0 ] || { echo "${0##*/}: $failed failures" >&2; exit 1; }
    echo "all passed, in $SECONDS s"
}

# Clusters

# start_cluster NODE...: creates and starts a cluster of these hosts, which the lab's power switch fences.
start_cluster() {
    cluster_nodes=("$@")
    logins "$@"
    must "$1" "cmquerycl -C /root/cluster.ascii ${*/#/-n } --fence fence_lab &&
        sed -i 's/^MEMBER_TIMEOUT.*/MEMBER_TIMEOUT 6000000/' /root/cluster.ascii && cmapplyconf -f -C /root/cluster.ascii && cmruncl"
}

# package_node PACKAGE HOST: prints the node that runs the package, according to HOST.
package_node() {
    on "$2" "cmviewcl -p $1" 2>/dev/null | awk -v p="$1" '$1 == p && $2 == "up" { print $5; found = 1 } END { exit !found }'
}

# shows HOST NAME PATTERN: cmviewcl on HOST has a line for this node or package that continues with the pattern.
shows() { on "$1" cmviewcl 2>/dev/null | grep -E "^ +$2 +$3" >/dev/null; }

# store HOST...: installs the unit 'store'. It has its own user, data in /srv/store and settings in /etc/store, and cannot reload.
store() {
    local host
    for host; do
        must "$host" 'bash -e' <<'FILES'
useradd -r -u 801 store
mkdir /srv/store /etc/store
echo size=1 >/etc/store/conf
printf '%s\n' '#!/bin/sh -e' 'grep -qx "size=[0-9]*" /etc/store/conf' '[ "${1-}" != -t ] || exit 0' \
    'echo "$(hostname) $(cat /etc/store/conf)" >>/srv/store/starts' 'systemd-notify --ready' 'exec sleep 777100' >/usr/local/bin/store
printf '%s\n' '#!/bin/sh' 'exec pgrep -fx "sleep 777100"' >/usr/local/bin/store-ping
chmod 755 /usr/local/bin/store*
printf '%s\n' '[Service]' Type=notify NotifyAccess=all User=store ExecStart=/usr/local/bin/store >/etc/systemd/system/store.service
systemctl daemon-reload
FILES
    done
    must "$1" 'mount /dev/shared0 /mnt && chown store /mnt && chmod 700 /mnt && umount /mnt'
}

# Sites

# golden MASTER PATH: standard input becomes that file below master_files.
golden() { on "$1" "install -D -m 644 /dev/stdin $MASTER/master_files/$2"; }

# app HOST...: a service with a start script. Its reload notes the configuration that it has read in /etc/app.loaded.
app() {
    local host
    for host; do
        on "$host" 'install -D -m 755 /dev/stdin /etc/init.d/app' <<'SCRIPT'
#!/bin/sh
### BEGIN INIT INFO
# Provides: app
# Required-Start:
# Required-Stop:
# Default-Start: 2 3 4 5
# Default-Stop: 0 1 6
### END INIT INFO
case $1 in
status) test -e /etc/app.loaded || exit 3 ;;
stop) rm -f /etc/app.loaded ;;
*) cat /etc/app/* >/etc/app.new && mv /etc/app.new /etc/app.loaded ;;
esac
SCRIPT
    done
}

# Upgrades

release() { "$PROJECT/tests/scenarios/release" "$1"; }

# install_version HOST TREE: replaces its files by those of an installation, as the package would.
install_version() {
    local extract='tar -x -C / --keep-directory-symlink --no-overwrite-dir'
    (cd "$2" && find opt usr -type d | tar -c --no-recursion -T -) | lab sh "$1" "$extract"
    # Each file is renamed into place. Pacemaker calls the agent meanwhile, and would block a package if that were half written.
    (cd "$2" && find opt usr ! -type d | tar -c --transform 's/$/.new/S' -T -) |
        lab sh "$1" "set -e; cd /; new=\$($extract -v); perl -le 'rename \$_, s/[.]new\$//r or die for split /\\n/, shift' \"\$new\""
}

# unpack_release HOST TREE: puts the programs of an installation into /root/release, as the archive of a release has them.
unpack_release() {
    tar -c -C "$2/opt/dsau/bin" dsau -C ../sbin cfservd | must "$1" 'mkdir -p /root/release && tar -x -C /root/release'
}

version_of() { "$1/opt/dsau/bin/dsau" --version | cut -d ' ' -f 2; }

# runs_version HOST TREE: the host has the version of that installation, and its cfservd and cfexecd run the installed programs.
runs_version() {
    must "$1" "dsau --version | grep -x 'dsau $(version_of "$2")' && for name in cfservd cfexecd; do
        readlink /proc/\$(cat /var/opt/dsau/cfengine/\$name.pid)/exe | grep -v deleted || exit; done"
}
