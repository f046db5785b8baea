//! The upgrade of a machine in use from the released version 0.1.0, without a terminal.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::{VERSION, able, current, deb, on_a_machine, project, rpm, run};

const PROGRAMS: &[&str] = &["dpkg-buildpackage", "dh", "unshare", "strip", "git", "apt-get"];

/// The commit of version 0.1.0.
const RELEASED: &str = "1e103c8";

/// Builds a package of version 0.1.0, `deb` or `rpm`, and keeps it for later runs. `None` where the sources have no history.
fn released(kind: &str) -> Option<PathBuf> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("released");
    std::fs::create_dir_all(&dir).unwrap();
    // The tests share the sources.
    let lock = std::fs::File::open(&dir).unwrap();
    lock.lock().unwrap();
    let package = dir.join(format!("dsau_0.1.0.{kind}"));
    if package.exists() {
        return Some(package);
    }
    let known = Command::new("git")
        .args(["cat-file", "-e", RELEASED])
        .current_dir(project())
        .status();
    if !known.unwrap().success() {
        testkit::skip(format_args!("there is no commit {RELEASED}"));
        return None;
    }
    let script = "
        set -eu
        [ -d source ] || mkdir source
        git -C \"$0\" archive \"$1\" | tar -x -C source
        cd source
        cargo build --locked --bin dsau --bin cfservd
        strip target/debug/dsau target/debug/cfservd
        make \"$2\" PROFILE=debug
        mv target/packages/dsau[_-]0*.\"$2\" \"../dsau_0.1.0.$2\"";
    run(Command::new("sh")
        .args(["-c", script])
        .arg(project())
        .arg(RELEASED)
        .arg(kind)
        .current_dir(&dir)
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .env("DPKG_DEB_COMPRESSOR_TYPE", "gzip")
        .env("DPKG_DEB_COMPRESSOR_LEVEL", "1")
        .env_remove("CARGO_TARGET_DIR")
        .env_remove("MAKEFLAGS"));
    Some(package)
}

#[test]
#[ignore = "builds version 0.1.0; run with --ignored"]
fn upgrade_from_0_1_0_asks_nothing() {
    if !able(PROGRAMS) {
        return;
    }
    let Some(old) = released("deb") else { return };
    std::fs::copy(old, deb().join("old.deb")).unwrap();
    on_a_machine(
        deb(),
        r#"
        apt-get install --no-install-recommends -y /packages/old.deb
        live
        sed -i 's/^CFSERVD_ARGS=.*/CFSERVD_ARGS=--one-process/' /etc/rc.config.d/cfservd
        echo '# of the site' >>/etc/rc.config.d/cfexecd
        kept=$(sha256sum /etc/rc.config.d/cf*)
        /sbin/init.d/cfservd start
        before=$(pid_of cfservd)

        apt-get install --no-install-recommends -y /packages/dsau_*.deb
        same "$(dpkg-query -W -f '${db:Status-Status} ${Version}' dsau)" "installed $VERSION-1" "the package"
        same "$(sha256sum /etc/rc.config.d/cf*)" "$kept" "what tools and the site wrote"
        there /etc/rc.config.d/cmcluster /etc/cmcluster.conf
        untouched "over the upgrade"
        runs cfservd "it ran before the upgrade"
        [ "$(pid_of cfservd)" != "$before" ] || fail "the old program still runs"
        same "$(find /etc -name '*.dpkg-*')" "" "files that wait for an answer"

        dpkg -P dsau
        gone /etc/rc.config.d /etc/cmcluster.conf"#,
    );
}

/// Runs on the master first, and on the clients after it.
const AFTER_THE_QUICK_START: &str = r#"
set -eu
fail() { echo "FAILED on $(uname -n): $*"; exit 1; }
# That of the machine that runs the test.
rm -f /usr/sbin/policy-rc.d
cd /var/opt/dsau
kept() { find cfengine/ppkeys cfengine/inputs cfengine_master /etc/rc.config.d -name 'cm*' -o -name clog -o -type f -exec sha256sum {} + 2>/dev/null | sort; }
kept=$(kept) before=$(cat cfengine/cfservd.pid)
apt-get install --no-install-recommends -y /root/next.deb </dev/null >/root/said 2>&1 || fail "$(cat /root/said)"
state=$(dpkg-query -W -f '${db:Status-Status} ${Version}' dsau)
[ "$state" = "installed VERSION-1" ] || fail "$state"
[ "$(kept)" = "$kept" ] || fail "keys, policy or settings changed"
[ -z "$(find /etc -name '*.dpkg-*')" ] || fail "files wait for an answer"
/sbin/init.d/cfservd status >/dev/null || fail "cfservd is not running"
[ "$(cat cfengine/cfservd.pid)" != "$before" ] || fail "the old program still runs"
case $(uname -n) in
master*) echo upgraded >>cfengine_master/master_files/etc/motd ;;
*) cfagent --no-lock --no-splay >/root/said 2>&1 && grep -q upgraded /etc/motd || fail "not in sync: $(cat /root/said)" ;;
esac
echo "$(uname -n | cut -d. -f1) is upgraded"
"#;

#[test]
#[ignore = "builds version 0.1.0; run with --ignored"]
fn upgrade_after_the_quick_start_keeps_clients_in_sync() {
    if !able(&[PROGRAMS, &["nsenter", "python3", "dnsmasq", "sshd"]].concat()) {
        return;
    }
    let Some(old) = released("deb") else { return };
    let guide = old.with_file_name("quickstart.md");
    let text = run(Command::new("git")
        .args(["show", &format!("{RELEASED}:share/doc/quickstart.md")])
        .current_dir(project()));
    std::fs::write(&guide, text).unwrap();
    let said = run(Command::new(project().join("benches/newcomer"))
        .arg("--guide")
        .arg(guide)
        .args(["--last", "cfagent --no-lock", "--then"])
        .arg(current())
        .arg(AFTER_THE_QUICK_START.replace("VERSION", VERSION))
        .arg(old));
    let hosts = ["master", "client1", "client2", "client3"].map(|host| format!("{host} is upgraded\n"));
    assert!(said.ends_with(&hosts.concat()), "{said}");
}

#[test]
#[ignore = "builds version 0.1.0; run with --ignored"]
fn rpm_upgrade_from_0_1_0_keeps_settings() {
    testkit::needs!("root", "rpmbuild", "rpm", "unshare", "strip", "git");
    let Some(old) = released("rpm") else { return };
    std::fs::copy(old, rpm().join("old.rpm")).unwrap();
    on_a_machine(
        rpm(),
        r#"
        rpm --initdb
        as_rpm() { rpm --force-debian --nodeps "$@"; }
        as_rpm -i /packages/old.rpm
        live
        sed -i 's/^CFSERVD_ARGS=.*/CFSERVD_ARGS=--one-process/' /etc/rc.config.d/cfservd
        kept=$(sha256sum /etc/rc.config.d/cf*)
        /sbin/init.d/cfservd start
        before=$(pid_of cfservd)

        as_rpm -U /packages/dsau-[0-9]*.rpm
        same "$(rpm -q --qf '%{VERSION}' dsau)" "$VERSION" "the package"
        same "$(sha256sum /etc/rc.config.d/cf*)" "$kept" "what tools and the site wrote"
        untouched "over the upgrade"
        runs cfservd "it ran before the upgrade"
        [ "$(pid_of cfservd)" != "$before" ] || fail "the old program still runs""#,
    );
}

#[test]
fn start_scripts_are_found_where_sbin_is_a_directory() {
    if !able(PROGRAMS) {
        return;
    }
    on_a_machine(
        deb(),
        r#"
        # A system whose /sbin was never merged.
        rm /sbin
        mkdir /sbin
        for program in /usr/sbin/*; do ln -s "$program" /sbin; done
        dpkg -i /packages/dsau_*.deb
        live
        /sbin/init.d/cfservd start
        runs cfservd "after start"
        dpkg -r dsau
        gone /sbin/init.d"#,
    );
}
