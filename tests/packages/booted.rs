//! The deb package under systemd: installation, boot, upgrade.

use crate::harness::{able, deb, with_systemd};

const PROGRAMS: &[&str] = &[
    "dpkg-buildpackage",
    "dh",
    "unshare",
    "strip",
    "nsenter",
    "systemd-run",
    "dbus-daemon",
];

fn run_script(script: &str) {
    if able(PROGRAMS) {
        with_systemd(deb(), script);
    }
}

#[test]
fn install_configure_and_survive_a_power_cut() {
    run_script(
        r#"
        boot
        host '
            # All that it depends on is there: nothing is fetched.
            apt-get install --no-install-recommends -y /packages/dsau_*.deb
            systemctl start cfservd
            same "$(systemctl is-active cfservd || true)" inactive "cfservd, not configured"
            live
            systemctl start cfservd
            same "$(systemctl is-active cfservd)" active "cfservd, configured"
            runs cfservd "by its start script"'
        crash
        boot
        host '
            same "$(systemctl is-active cfservd)" active "cfservd after the boot"
            same "$(systemctl is-active cfexecd || true)" inactive "cfexecd, not configured"
            same "$(systemctl is-failed cfexecd || true)" inactive "cfexecd, not configured"
            /sbin/init.d/cfservd stop
            same "$(systemctl is-active cfservd || true)" inactive "cfservd, stopped by its start script"
            /sbin/init.d/cfservd start
            same "$(systemctl is-active cfservd)" active "cfservd, started by its start script"
            same "$(systemctl is-enabled cfexecd.timer || true)" disabled "the timer"
            systemctl enable --now cfexecd.timer
            systemctl list-timers --no-legend cfexecd.timer | grep -q cfexecd-run.service || fail "the timer has no time"'"#,
    );
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn upgrade_restarts_only_running_services() {
    run_script(
        r#"
        boot
        host '
            apt-get install --no-install-recommends -y /packages/dsau_*.deb
            live
            systemctl start cfservd
            before=$(systemctl show -P MainPID cfservd)
            # Who asks every 20 ms is refused for a moment only.
            asking() {
                refused=0 most=0
                while [ ! -e /run/enough ]; do
                    if (: </dev/tcp/127.0.0.1/5308) 2>/dev/null; then refused=0; else refused=$((refused + 1)); fi
                    [ $refused -le $most ] || most=$refused
                    sleep 0.02
                done
                echo $most >/run/most
            }
            asking &
            apt-get install --no-install-recommends -y /packages/next.deb
            : >/run/enough
            wait
            [ "$(cat /run/most)" -lt 400 ] || fail "refused $(cat /run/most) times in a row"
            same "$(systemctl is-active cfservd)" active "cfservd after the upgrade"
            [ "$(systemctl show -P MainPID cfservd)" != "$before" ] || fail "the old program still runs"
            untouched "over an upgrade"

            systemctl stop cfservd
            dpkg -i /packages/next.deb
            same "$(systemctl is-active cfservd || true)" inactive "cfservd, stopped by the administrator"
            systemctl disable cfservd
            dpkg -i /packages/next.deb
            same "$(systemctl is-enabled cfservd || true)" disabled "cfservd, disabled by the administrator"
            systemctl enable --now cfservd

            dpkg -r dsau
            ! pgrep -x cfservd || fail "it runs on after the package has gone"
            dpkg -i /packages/next.deb
            same "$(systemctl is-active cfservd)" active "cfservd, whose package came back"
            untouched "in the end"
            dpkg -P dsau
            gone /var/opt/dsau /etc/systemd/system/multi-user.target.wants/cfservd.service'"#,
    );
}

#[test]
fn server_is_sandboxed_but_not_its_agent() {
    run_script(
        r#"
        boot
        host '
            dpkg -i /packages/dsau_*.deb
            live
            cat >$work/inputs/cfservd.conf <<CONF
control: cfrunCommand = ( "/var/opt/dsau/cfengine/bin/cfagent" ) AllowUsers = ( root ) DynamicAddresses = ( 127.0.0.1 )
admit: /var/opt/dsau/cfengine/bin/cfagent 127.0.0.1 localhost
CONF
            cat >$work/inputs/cfagent.conf <<CONF
control: actionsequence = ( shellcommands )
shellcommands: "/bin/sh -c \"echo outside >/etc/made-by-the-agent; sleep 300 & true\""
CONF
            echo "control: actionsequence = ( copy )" >$work/inputs/update.conf
            chmod 600 $work/inputs/*
            cp $work/ppkeys/localhost.pub $work/ppkeys/root-127.0.0.1.pub
            echo 127.0.0.1 >$work/inputs/cfrun.hosts
            systemctl start cfservd
            ! nsenter -t "$(systemctl show -P MainPID cfservd)" -m touch /etc/made-by-the-server 2>/dev/null \
                || fail "the service may write to /etc"
            cfrun >/run/said 2>&1 || fail "cfrun: $(cat /run/said)"
            same "$(cat /etc/made-by-the-agent)" outside "what the agent wrote: $(cat /run/said)"
            pgrep -x sleep >/dev/null || fail "what the agent started has not outlived it"
            systemctl restart cfservd
            pgrep -x sleep >/dev/null || fail "what the agent started has not outlived a restart of cfservd"'"#,
    );
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn broken_configuration_is_not_started_again() {
    run_script(
        r#"
        boot
        host '
            dpkg -i /packages/dsau_*.deb
            live
            sed -i "s/^CFEXECD_CONFIGURED=0/CFEXECD_CONFIGURED=1/; s/^CFEXECD_ARGS=.*/CFEXECD_ARGS=--nonsense/" /etc/rc.config.d/cfexecd
            echo "control: domain = (" >$work/inputs/cfservd.conf
            systemctl start cfservd cfexecd || true
            sleep 13
            for name in cfservd cfexecd; do
                same "$(systemctl is-failed $name)" failed "$name with a broken configuration"
                same "$(systemctl show -P NRestarts $name)" 0 "restarts of $name"
            done
            echo "control: domain = ( lab.example.com )" >$work/inputs/cfservd.conf
            systemctl start cfservd
            old=$(systemctl show -P MainPID cfservd) new=$old
            kill -KILL $old
            while [ $new = $old ] || [ $new = 0 ]; do sleep 0.1; new=$(systemctl show -P MainPID cfservd); done
            while [ "$(systemctl is-active cfservd)" = activating ]; do sleep 0.1; done
            same "$(systemctl is-active cfservd)" active "cfservd after a crash"'"#,
    );
}

#[test]
fn site_moves_between_the_package_and_dsau_setup() {
    run_script(
        r#"
        boot
        host '
            has_its_program() {
                same "$(readlink /proc/$(systemctl show -P MainPID cfservd)/exe)" /opt/dsau/sbin/cfservd "cfservd $1"
                untouched "$1"
            }
            dpkg -x /packages/dsau_*.deb /root/files
            mkdir /root/archive
            cp /root/files/opt/dsau/{bin/dsau,sbin/cfservd,share/NOTICES} /root/archive
            /root/archive/dsau setup
            id dsau
            there /opt/dsau/share/NOTICES
            live
            systemctl start cfservd

            echo >>/root/archive/cfservd
            /root/archive/dsau setup
            has_its_program "after an upgrade by setup"

            dpkg -i /packages/dsau_*.deb
            has_its_program "after the package has taken over"
            gone /usr/share/man/man1/cexec.1
            ! dsau setup --undo || fail "setup has removed the files of the package"

            dpkg -r dsau
            /root/archive/dsau setup
            has_its_program "after setup has taken over"
            dpkg --purge dsau
            has_its_program "after the purge of the removed package"
            same "$(systemctl is-enabled cfservd)" enabled "cfservd after the purge"
            there /etc/rc.config.d/cfservd

            rm /usr/bin/clog
            echo other >/usr/bin/clog
            dsau setup --undo
            there /usr/bin/clog'"#,
    );
}
