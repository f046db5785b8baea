# shellcheck shell=sh
# The package manager of a host, for host.sh and for the script of cexec --upgrade.
PATH=$PATH:/usr/sbin:/sbin
UPGRADE_LOG=/var/log/dsau-upgrade.log

has_program() { command -v "$1" >/dev/null 2>&1; }

# Sets $manager, and the commands $refresh and $install. A source that cannot be read must fail them.
find_manager() {
    manager='' refresh='' install=''
    if [ -s /var/lib/dpkg/status ] && has_program apt-get; then
        manager=apt refresh='apt-get -o APT::Update::Error-Mode=any update'
        # Ubuntu gives a phased update only to some machines, so a later host could get a version that the first has not tested.
        install='apt-get -y --no-remove -o APT::Get::Never-Include-Phased-Updates=true'
        install="$install -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold dist-upgrade"
    elif has_program zypper; then
        manager=zypper refresh='zypper -n refresh' install='zypper -n --no-refresh update --with-interactive'
    elif has_program dnf5 || has_program dnf; then
        manager=dnf
        ! has_program dnf5 || manager=dnf5
        install="$manager -y --refresh --setopt=skip_if_unavailable=0 --setopt=*.skip_if_unavailable=0 upgrade"
    fi
}

# Prints the processes that hold a lock of a package manager, as 'NAME (process ID)'.
installers() {
    {
        # apt, dpkg, rpm and dnf5 keep a lock open only while they hold it.
        # shellcheck disable=SC2012 # find may be missing
        ls -l /proc/[0-9]*/fd | sed -nE '/^\/proc\//h
            /-> (\/var\/(lib\/dpkg|lib\/apt\/lists|cache\/apt\/archives)\/lock(-frontend)?|.*\/(\.rpm|rpmtransaction|system-repo)\.lock)$/{g;s/[^0-9]//gp;}'
        for file in /run/zypp.pid /var/lib/dnf/rpmdb_lock.pid /var/cache/dnf/download_lock.pid /var/cache/dnf/metadata_lock.pid; do
            grep -x '[0-9][0-9]*' "$file"
        done
    } 2>/dev/null | sort -un | while read -r holder; do
        read -r program 2>/dev/null <"/proc/$holder/comm" && echo "$program (process $holder)"
    done
}

installed_packages() {
    if [ "$manager" = apt ]; then
        # shellcheck disable=SC2016 # the format of dpkg-query
        dpkg-query -W -f '${db:Status-Status} ${binary:Package} ${Version}\n' | grep -v -e '^not-installed ' -e '^config-files ' | cut -d ' ' -f 2-
    else
        rpm -qa --queryformat '%{NAME} %{EVR}\n' | grep -v '^gpg-pubkey '
    fi | sort -u
}

# print_changes DIR: compares the lists 'before' and 'after' there.
print_changes() {
    comm -23 "$1/before" "$1/after" >"$1/old"
    comm -13 "$1/before" "$1/after" | join -a 1 -a 2 -e '(none)' -o 0,1.2,2.2 "$1/old" - | sed 's/ \([^ ]*\)$/ -> \1/'
}

# Fails if a package manager still runs at $deadline.
wait_for_installers() {
    announced=''
    while holder=$(installers | head -n 1) && [ -n "$holder" ]; do
        [ "$(date +%s)" -lt "$deadline" ] || { echo "dsau: $holder still holds the lock of the package manager" >&2; return 1; }
        [ "$holder" = "$announced" ] || echo "dsau: waiting for $holder" >&2
        announced=$holder
        sleep 2
    done
}

# run_manager COMMAND: its output goes to the log, and the end of that to standard error if it fails.
run_manager() {
    for attempt in 1 2 3; do
        wait_for_installers || return 1
        echo "$(date) $1" >>"$UPGRADE_LOG" || return 1
        { (set -f; $1) </dev/null 2>&1; echo $? >"$work/status"; } | tee -a "$UPGRADE_LOG" >"$work/output"
        read -r status <"$work/status" || status=1
        # rpm counts a package as installed although its script has failed.
        if [ "$manager" != apt ] && grep -E 'scriptlet failed|lua script failed|rror in .* scriptlet' "$work/output" >&2; then
            echo "dsau: the script of a package has failed; see $UPGRADE_LOG" >&2
            return 1
        fi
        case $manager:$status in
        # apt before 2.1.16 only warns of a source that it cannot read.
        apt:0) grep -q '^W: Some index files failed' "$work/output" || return 0 ;;
        *:0) return 0 ;;
        zypper:102) : >/run/reboot-needed && return 0 ;;
        # zypper has upgraded itself, and leaves the rest to its next run.
        zypper:103) continue ;;
        esac
        # Another program may have taken the lock first.
        [ "$manager:$status" = zypper:7 ] || grep -q -e '^E: Could not get lock' -e 'obtain.* lock' "$work/output" || break
    done
    grep . "$work/output" | tail -n 10 >&2
    echo "dsau: '$1' has failed (status $status, attempt $attempt); see $UPGRADE_LOG" >&2
    return 1
}

# A hold also keeps back the packages that need a newer version of the held one.
warn_of_kept_packages() {
    kept=$(sed -n '/^The following packages have been kept back/,/^[^ ]/s/^  */ /p' "$work/output" 2>/dev/null | tr -d '\n')
    [ -z "$kept" ] || echo "dsau: warning: apt has kept back:$kept" >&2
}

# upgrade SECONDS: waits that long for other package managers, and prints what has changed, also after a failure.
upgrade() {
    export LC_ALL=C DEBIAN_FRONTEND=noninteractive APT_LISTCHANGES_FRONTEND=none UCF_FORCE_CONFFOLD=1
    # needrestart would restart services in the middle of the upgrade. The summary names those that still run old code.
    export NEEDRESTART_SUSPEND=1
    deadline=$(($(date +%s) + $1))
    umask 022
    find_manager
    [ -n "$manager" ] || { echo 'dsau: this host has neither apt, dnf nor zypper' >&2; exit 1; }
    [ "$(id -u)" = 0 ] || { echo 'dsau: only root can upgrade packages; use --sudo' >&2; exit 1; }
    work=$(mktemp -d) || exit 1
    trap 'rm -rf "$work"' EXIT
    wait_for_installers || exit 1
    [ ! -e "$UPGRADE_LOG" ] || mv -f "$UPGRADE_LOG" "$UPGRADE_LOG.old"
    installed_packages >"$work/before"
    { [ -z "$refresh" ] || run_manager "$refresh"; } && run_manager "$install"
    result=$?
    [ "$manager" != apt ] || warn_of_kept_packages
    installed_packages >"$work/after"
    print_changes "$work" | tee -a "$UPGRADE_LOG"
    exit $result
}
