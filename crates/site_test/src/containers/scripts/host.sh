#!/bin/bash
# host.sh COMMAND: what cftest does on a host, and on the master as a host.
set -eu

await_boot() {
    until [ -S /run/systemd/private ]; do sleep 0.02; done
    # The status says whether a unit has failed, which 'units' reports.
    systemctl is-system-running --wait >/dev/null 2>&1 || :
}

case $1 in
configure)
    # Standard input is an archive with the names of the hosts, the key of the test, and the variables of the scripts.
    [ ! -L /etc/resolv.conf ] || rm /etc/resolv.conf
    tar -x -m -C / --overwrite
    install -d -m 700 /root/.ssh
    cat /opt/cftest/key.pub >>/root/.ssh/authorized_keys
    chmod 600 /root/.ssh/authorized_keys
    await_boot
    ;;
await-boot) await_boot ;;
shell)
    # The functions of the scripts work there too.
    set +eu -a
    # shellcheck source=functions.sh
    . /opt/cftest/functions.sh
    exec bash --login
    ;;
receive-tests)
    rm -rf /opt/cftest/tests
    mkdir /opt/cftest/tests
    tar -x -m -C /opt/cftest/tests
    ;;
units)
    # Prints the properties of the units, with an empty line after each, and notes the time for 'changed-files'.
    touch /run/cftest-mark
    systemctl list-units --all --plain --no-legend --type=service,socket,timer,path,mount,automount |
        sed -E '/^[^ ]+ +(not-found|masked) /d; s/ .*//' |
        xargs -r -d '\n' systemctl show -p Id,ActiveState,SubState,InvocationID,TriggeredBy,BusName,Transient,NRestarts,FragmentPath \
            -p UnitFileState,InactiveExitTimestampMonotonic,ConditionResult,ConditionTimestampMonotonic --
    ;;
verify)
    # Prints what systemd says about the boot and these units, and then a line for each unit that it rejects.
    shift
    verify() { systemd-analyze verify --man=no --generators -- "$@" 2>&1; }
    verify default.target "$@" || for unit; do
        said=$(verify "$unit") || printf '%s\n' "$said" "cftest-rejected $unit"
    done
    # systemd passes over a missing unit in Wants=. Those of packages may name one on purpose, so only files in /etc count.
    for unit; do
        find "/etc/systemd/system/$unit"{,.d} -type f -exec sed -n 's/^ *Wants *=//p' {} + 2>/dev/null | tr -s ' \t' '\n' |
            while read -r wanted; do
                [ "$(systemctl show -P LoadState -- "$wanted" 2>/dev/null)" != not-found ] || echo "$unit: Wants=$wanted names no unit"
            done
    done
    ;;
survey)
    # Prints records that end in a null byte: the system, the classes, the warnings of this boot and of sudo, and the times of access and change of
    # each file of standard input.
    sed -n 's/^PRETTY_NAME=//p' /etc/os-release | tr -d '"'
    printf '\0%s\0' "$(cfagent -q -w -Q allclasses </dev/null | sed -n 's/^allclasses=.*=//p')"
    printf '%s\0' "$(journalctl --boot --quiet --priority=warning --output=cat --lines=1000; visudo -c 2>&1 | grep -v ': parsed OK')"
    xargs -0 -r sh -c 'find "$@" -maxdepth 0 -type f -printf "%A@ %C@ %p\0"' sh 2>/dev/null || :
    ;;
lend-key)
    # Adds the key of the test to each account that has one, and prints the lines 'USER PORT' to try. The account of the master's login
    # is older than the site, so it is made here if it is missing.
    if ! id "$2" &>/dev/null; then
        useradd -m -u 60700 -p '*' -s /bin/sh -c cftest-lent "$2"
        usermod -aG sudo "$2" 2>/dev/null || usermod -aG wheel "$2" || :
    fi
    # shellcheck disable=SC2016 # the user's shell expands it
    [ "$2" = root ] || setpriv --reuid="$2" --regid="$(id -g "$2")" --clear-groups --reset-env sh -c 'umask 077; mkdir -p ~/.ssh
        [ -e ~/.ssh/authorized_keys ] || echo "$0" >~/.ssh/authorized_keys' "$(cat /opt/cftest/key.pub)" || :
    # shellcheck source=/dev/null
    . /opt/cftest/environment
    : >/run/cftest-lent
    getent passwd | while IFS=: read -r user _ uid _ _ home shell; do
        [[ $shell == *sh ]] || continue
        settings=$(sshd -T -C "user=$user,host=$CFTEST_MASTER,addr=$CFTEST_MASTER_ADDRESS" 2>/dev/null) ||
            settings=$'port 22\nauthorizedkeysfile .ssh/authorized_keys'
        read -ra files < <(sed -n "s/^authorizedkeysfile //; T; s|%h|$home|g; s|%u|$user|g; s|%U|$uid|g; p" <<<"$settings")
        for file in "${files[@]}"; do
            [[ $file == /* ]] || file=$home/$file
            # A key with a command gives no shell.
            grep -sv -e '^ *#' -e command= "$file" | grep -q ' AAAA' || continue
            sed -i --follow-symlinks "1i $(cat /opt/cftest/key.pub)-lent" "$file" && echo "$file" >>/run/cftest-lent
            sed -n "s/^port /$user /p" <<<"$settings"
            break
        done
    done
    ;;
return-key)
    xargs -r -d '\n' sed -i --follow-symlinks '/ cftest-lent$/d' </run/cftest-lent
    [ "$(getent passwd "$2" | cut -d: -f5)" != cftest-lent ] || userdel -f -r "$2" 2>/dev/null
    ;;
journal)
    # The rule may name an alias of the unit, and the work may be that of its instances, as with postgresql@15-main.
    unit=$(systemctl show -P Id -- "$2")
    journalctl --boot --quiet --no-pager --no-hostname --lines "$3" --unit "$unit" --unit "${unit%.*}@*"
    # So early in a boot, its messages do not reach the journal.
    [ "$unit" != systemd-sysctl.service ] || SYSTEMD_LOG_TARGET=console /lib/systemd/systemd-sysctl 2>&1 | grep -v ignoring || :
    ;;
changed-files) find /etc /usr/local /opt /srv /root /home -xdev ! -type d -cnewer /run/cftest-mark 2>/dev/null || : ;;
script)
    # The output goes to a file, because a daemon that the script has started may keep it open.
    output=$(mktemp /run/cftest-output.XXXXXX)
    status=0
    CFTEST_STEP=$2 timeout -k 5 "$3" bash /opt/cftest/run.sh "$4" </dev/null >"$output" 2>&1 || status=$?
    grep -a ^cftest-ignored "$output" | sort -u
    tail -n 200 "$output"
    exit $status
    ;;
esac
