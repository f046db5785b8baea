//! A halt releases what the start took, whatever the halt script does. Real mounts and addresses, in namespaces of the test's own.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::{Node, install_engine};

/// `$disk` is an empty ext4 file system, 192.0.2.1 the node's address. `control START STOP` writes the control script.
const PRELUDE: &str = r#"
set -eu
cd "$DSAU_ROOT"
truncate -s 8M image; mkfs.ext4 -q image
disk=$(losetup --find --show image)
trap 'losetup -d $disk' EXIT
trap 'echo "failed: $BASH_COMMAND"' ERR
mount -t proc proc /proc
ip link add eth0 type veth peer name eth1; ip addr add 192.0.2.1/24 dev eth0; ip link set eth0 up; ip link set eth1 up
mkdir a b
R=$PWD
control() { printf '#!/bin/bash\nset -e\ncase $1 in\nstart) %s ;;\nstop) %s ;;\nesac\n' "$1" "$2" >control; }
template() { "$cmmakepkg" -s | sed "/^# --- Your own/i $1" >control; }
not() { ! "$@"; }
has_address() { ip -o addr | grep -qF " $1/"; }
released() { not grep -q " $disk " /proc/self/mountinfo; }
"#;

#[track_caller]
pub(crate) fn scenario(node: &Node, script: &str) {
    testkit::needs!("root", "namespaces", "mkfs.ext4");
    install_engine(node.root.path());
    symlink(env!("CARGO_BIN_EXE_cmmodnet"), node.path("opt/dsau/sbin/cmmodnet")).unwrap();
    let agent = node.command("start");
    let mut shell = Command::new("unshare");
    shell.args(["-mnpf", "bash", "-c", &format!("{PRELUDE}{script}\nexit 0")]);
    shell.envs(agent.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell.env("agent", agent.get_program());
    let output = shell
        .env("cmmakepkg", env!("CARGO_BIN_EXE_cmmakepkg"))
        .output()
        .unwrap();
    // The numbers of the recorded processes mean nothing outside of the namespace.
    let _ = fs::remove_dir_all(node.path("run"));
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}\n{}",
        String::from_utf8_lossy(&said),
        node.log()
    );
}

#[test]
fn edited_script_leaves_nothing_behind() {
    let script = r#"
        control "mount $disk $R/a; cmmodnet -a -i 192.0.2.7 192.0.2.0; ip addr add 192.0.2.8/24 dev eth0" :
        $agent start
        has_address 192.0.2.7
        ip addr add 192.0.2.9/24 dev eth0
        control : :
        (cd a; exec sleep 1000) &
        $agent stop
        released; not has_address 192.0.2.7; not has_address 192.0.2.8; has_address 192.0.2.9"#;
    scenario(&Node::new(), script);
}

#[test]
fn failed_start_leaves_nothing_behind() {
    let script = r#"
        control "n=a; mount $disk $R/\$n; exit 2" :
        not $agent start
        released"#;
    scenario(&Node::new(), script);
}

#[test]
fn template_mounts_by_uuid_and_binds() {
    let script = r#"
        # The shared cache may know this loop device from another test.
        mkdir -p /run/blkid; mount -t tmpfs none /run/blkid
        uuid=$(blkid -p -o value -s UUID $disk)
        mkdir plain
        template "LV=(UUID=$uuid $R/a/lost+found $R/plain); FS=($R/a $R/b $R/c); FS_MOUNT_OPT=('' '-o bind' '-o ro,bind')"
        $agent start
        mountpoint a; mountpoint b; mountpoint c
        (cd c; exec sleep 1000) & user=$!
        (cd plain; exec sleep 1000) & bystander=$!
        until [ /proc/$user/cwd -ef c ]; do sleep 0.05; done
        $agent stop
        released; not mountpoint c; kill -0 $bystander"#;
    scenario(&Node::new(), script);
}

#[test]
fn mounts_below_are_released_but_not_their_originals() {
    let script = r#"
        mount -t tmpfs none b; mount --make-shared b; mkdir b/pts; mount -t tmpfs none b/pts
        control "mount $disk $R/a" "umount $R/a"
        $agent start
        mkdir a/iso a/dev other; mount -t tmpfs none a/iso; mount --rbind b a/dev; mount --bind a other
        $agent stop
        released; mountpoint b/pts"#;
    scenario(&Node::new(), script);
}

#[test]
fn file_system_under_that_of_the_package_stays() {
    let script = r#"
        mount -t tmpfs none a
        control "echo 'Jun 15 04:52:12 - Node \"n1\": Mounting $disk at $R/a'; mount $disk $R/a" :
        $agent start; $agent stop
        released; mountpoint a"#;
    scenario(&Node::new(), script);
}

#[test]
fn disk_of_another_package_is_refused() {
    let script = r#"
        control "mount $disk $R/a" "umount $R/a"
        $agent start
        template "LV[0]=UUID=$(blkid -p -o value -s UUID $disk); FS[0]=$R/b"
        OCF_RESKEY_package=second not $agent start 2>said
        grep "is in use by package" said; not mountpoint b"#;
    scenario(&Node::new(), script);
}

#[test]
fn address_of_another_package_is_refused() {
    let script = r#"
        template "IP[0]=192.0.2.7; SUBNET[0]=192.0.2.0"
        $agent start
        OCF_RESKEY_package=second not $agent start
        has_address 192.0.2.7"#;
    scenario(&Node::new(), script);
}

#[test]
fn returning_processes_do_not_stop_the_halt() {
    let script = r#"
        template "LV[0]=$disk; FS[0]=$R/a; FS_UMOUNT_COUNT=1"
        $agent start
        while :; do (cd a && exec sleep 0.5) & sleep 0.02; done & parent=$!
        $agent stop
        released; grep '^State:.[RSD]' /proc/$parent/status"#;
    scenario(&Node::new(), script);
}

#[test]
fn lazy_unmount_is_not_a_release() {
    let script = r#"
        control "mount $disk $R/a" "umount -l $R/a || :"
        $agent start
        (cd a; exec sleep 1000) & user=$!
        until [ /proc/$user/cwd -ef a ]; do sleep 0.05; done
        not $agent stop 2>said
        grep "still in use by process $user " said
        kill $user; wait $user || :
        $agent stop"#;
    scenario(&Node::new(), script);
}

#[test]
fn mounts_of_others_during_the_start_stay() {
    let script = r#"
        printf '#!/bin/sh\n[ $1 = stop ] || mount %s\n' "$disk $R/b" >second; chmod +x second
        second() { OCF_RESKEY_package=second OCF_RESKEY_run_script=$R/second $agent $1; }
        control "touch $R/begun; until [ -e $R/go ]; do sleep 0.05; done" :
        $agent start & first=$!
        until [ -e begun ]; do sleep 0.05; done
        second start; mount -t tmpfs none a; touch go; wait $first
        $agent stop
        mountpoint a; mountpoint b
        second stop
        released"#;
    scenario(&Node::new(), script);
}

#[test]
fn package_of_an_earlier_version_is_released() {
    let script = r#"
        template "LV[0]=$disk; FS[0]=$R/a"
        $agent start
        rm run/dsau/packages/csync/holdings
        control : :
        $agent stop
        released"#;
    scenario(&Node::new(), script);
}

#[test]
fn address_added_by_hand_is_taken_over() {
    let node = Node::new();
    super::applied(&node, "");
    let script = r#"
        ip addr add 192.0.2.7/24 dev eth0
        template "IP[0]=192.0.2.7; SUBNET[0]=192.0.2.0"
        $agent start; $agent stop
        not has_address 192.0.2.7
        template "IP[0]=192.0.2.1; SUBNET[0]=192.0.2.0"
        not $agent start; $agent stop
        has_address 192.0.2.1"#;
    scenario(&node, script);
}

#[test]
fn volume_group_of_an_edited_script_is_deactivated() {
    let node = super::csync_node();
    assert_eq!(node.status("start"), 0);
    fs::create_dir_all(node.path("dev/vgcsync")).unwrap();
    node.script("control", "#!/bin/sh\n");
    node.script("tools/vgchange", "#!/bin/sh\necho busy; exit 5\n");
    assert_eq!(
        node.run("stop"),
        (1, "volume group vgcsync is still active: busy".to_string())
    );
    node.script("tools/vgchange", "#!/bin/sh\necho vgchange \"$@\" >@/steps\n");
    assert_eq!(
        (node.status("stop"), node.read("steps").as_str()),
        (0, "vgchange -a n vgcsync\n")
    );
}

#[test]
fn degraded_volume_group_is_taken_over() {
    let node = super::csync_node();
    node.script("opt/dsau/sbin/lvm", "#!/bin/sh\necho '  system ID: n1'\n");
    node.script(
        "opt/dsau/sbin/vgs",
        "#!/bin/sh\ncase $* in *missing*) echo '  1' ;; *) echo '  n2' ;; esac\n",
    );
    let vgchange = "#!/bin/sh\ncase $* in --longhelp) echo '[ --majoritypvs ]' ;; *--majoritypvs*) ;; *--systemid*) exit 5 ;; esac\n";
    node.script("opt/dsau/sbin/vgchange", vgchange);
    assert_eq!((node.status("start"), node.status("stop")), (0, 0), "{}", node.log());
    node.script("opt/dsau/sbin/vgchange", &vgchange.replace("[ --majoritypvs ]", ""));
    assert_eq!(node.status("start"), 1);
    assert!(node.log().contains("more than half of its disks must be present"));
}

#[test]
fn bind_mount_comes_after_the_disk_of_its_source() {
    let script = r#"
        mkdir b/app; mount $disk b; mkdir b/app; touch b/app/shared; umount b
        template "LV[0]=$R/b/app FS[0]=$R/a FS_MOUNT_OPT[0]=--bind LV[1]=$disk FS[1]=$R/b"
        $agent start
        test -e a/shared
        $agent stop
        released"#;
    scenario(&Node::new(), script);
}

#[test]
fn read_only_disk_fails_the_start() {
    let script = r#"
        template "LV[0]=$disk FS[0]=$R/a"
        mount -o ro $disk a
        not $agent start
        $agent stop; released
        template "LV[0]=$disk FS[0]=$R/a FS_MOUNT_OPT[0]=-oro"
        $agent start; $agent monitor; $agent stop"#;
    scenario(&Node::new(), script);
}

#[test]
fn hidden_file_system_fails_the_package_and_kills_nobody() {
    let script = r#"
        mkdir a/data b/data
        template "LV[0]=$disk FS[0]=$R/a/data"
        $agent start
        sleep 1000 & bystander=$!
        other() { OCF_RESOURCE_INSTANCE=other OCF_RESKEY_package=other OCF_RESKEY_run_script=$R/other $agent "$@"; }
        sed "s,^LV\[0\]=$disk .*,LV[0]=$R/b FS[0]=$R/a FS_MOUNT_OPT[0]=--bind," control >other; chmod +x other
        not other start
        test -d a/data/lost+found
        mount --bind b a
        not $agent monitor
        not $agent stop
        not ./control stop
        kill -0 $bystander
        umount a
        $agent stop; released"#;
    scenario(&Node::new(), script);
}
