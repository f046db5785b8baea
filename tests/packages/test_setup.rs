//! `tests/setup` installs its packages through `tests/install-packages`, which must leave the services of the machine alone.

use std::process::Command;

use crate::harness::{able, project, run, with_systemd};

/// Makes `trap.deb`, which enables and starts a socket and an init script, as debhelper would, and `broken.deb`, which then fails.
const PACKAGES: &str = r##"
    set -eu
    cp "$0"/tests/install-packages .
    for name in trap broken; do
        mkdir -p $name/DEBIAN $name/lib/systemd/system $name/etc/init.d
        printf '%s\n' "Package: $name" 'Version: 1' 'Architecture: all' 'Maintainer: none' 'Description: test' >$name/DEBIAN/control
        printf '%s\n' [Socket] ListenDatagram=162 [Install] WantedBy=sockets.target >$name/lib/systemd/system/$name.socket
        printf '%s\n' [Service] 'ExecStart=/bin/sleep 7777' [Install] WantedBy=multi-user.target >$name/lib/systemd/system/$name.service
        printf '%s\n' '#!/bin/sh' '### BEGIN INIT INFO' "# Provides: $name" '# Default-Start: 2 3 4 5' '# Default-Stop: 0 1 6' \
            '### END INIT INFO' >$name/etc/init.d/$name
        printf '%s\n' '#!/bin/sh' "update-rc.d $name defaults" "deb-systemd-helper enable $name.socket $name.service" \
            'systemctl daemon-reload' "deb-systemd-invoke start $name.socket $name.service" "[ $name = trap ]" >$name/DEBIAN/postinst
        chmod 755 $name/DEBIAN $name/DEBIAN/postinst $name/etc/init.d/$name
        dpkg-deb --root-owner-group -b $name $name.deb
    done"##;

#[test]
fn installed_services_stay_off() {
    if !able(&["apt-get", "dpkg-deb", "unshare", "nsenter", "systemctl"]) {
        return;
    }
    let packages = tempfile::tempdir().unwrap();
    let mut make = Command::new("sh");
    run(make.args(["-c", PACKAGES]).arg(project()).current_dir(&packages));
    with_systemd(
        packages.path(),
        r##"
        boot
        host '
            rm -rf /var/lib/apt/lists/*
            systemctl enable --now cron.service
            printf "#!/bin/sh\nexit 0\n" | install /dev/stdin /usr/sbin/policy-rc.d
            state() { find /etc/systemd/system /etc/rc?.d -type l ! -name "K*" | sort; cat /usr/sbin/policy-rc.d*; pgrep -x cron; }
            before=$(state)
            /packages/install-packages /packages/trap.deb
            ! /packages/install-packages /packages/broken.deb || fail "the failure of apt-get is hidden"
            same "$(state)" "$before" "the services"
            same "$(systemctl is-enabled {trap,broken}.{socket,service} | sort -u)" disabled "the new units"
            same "$(systemctl is-active {trap,broken}.{socket,service} | sort -u)" inactive "the new units"
        '"##,
    );
}
