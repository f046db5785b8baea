//! `csync_wizard` on a terminal, with real hosts.

mod upgrade;

use std::process::Stdio;

use rexpect::session::{PtySession, spawn_command};

use support::lab::{DOMAIN, Lab};

/// Time limit for the next screen, in milliseconds.
const PATIENCE: u64 = 120_000;
/// The recorded answers, see csync_wizard(1).
const ANSWERS: &str = "/var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt";
const LOGIN: &str = "Set up ssh access for root now? [Y]: ";
const MASTER_INPUTS: &str = "/var/opt/dsau/cfengine_master/inputs";
const INPUTS: &str = "/var/opt/dsau/cfengine/inputs";

/// A master that can log in to the named clients.
fn lab(n: usize, trusted: &[&str]) -> Option<Lab> {
    let lab = Lab::up(n)?;
    lab.install_askpass("master");
    trust(&lab, trusted);
    Some(lab)
}

fn trust(lab: &Lab, clients: &[&str]) {
    for client in clients {
        lab.ok(
            "master",
            &format!("SSH_ASKPASS=/root/ask SSH_ASKPASS_REQUIRE=force csshsetup --yes-host-keys {client}"),
        );
    }
}

/// Starts the wizard and waits for its menu. Without `noflsh`, Control-C discards output that has not been read yet.
fn wizard(lab: &Lab) -> PtySession {
    let mut command = lab.command("master", "stty noflsh; exec csync_wizard");
    command.stdin(Stdio::inherit());
    let mut terminal = spawn_command(command, Some(PATIENCE)).unwrap();
    see(
        &mut terminal,
        "Querying the system master for current status, one moment...",
    );
    see(&mut terminal, "Press \"Enter\" to continue...");
    terminal.send_line("").unwrap();
    see(&mut terminal, "Enter choice:");
    terminal
}

fn see(terminal: &mut PtySession, text: &str) -> String {
    match terminal.exp_string(text) {
        Ok(before) => before,
        Err(error) => panic!("'{text}' did not come: {error}"),
    }
}

fn answer(terminal: &mut PtySession, prompt: &str, text: &str) {
    see(terminal, prompt);
    terminal.send_line(text).unwrap();
}

/// Returns to the menu and quits.
fn leave(mut terminal: PtySession) {
    answer(&mut terminal, "Press \"Enter\" to continue...", "");
    answer(&mut terminal, "Enter choice:", "9");
    terminal.exp_eof().unwrap();
    let status = terminal.process().wait().unwrap();
    assert!(
        matches!(status, rexpect::process::WaitStatus::Exited(_, 0)),
        "{status:?}"
    );
}

#[test]
fn wizard_sets_up_master_and_clients() {
    let Some(lab) = lab(4, &["client1", "client2"]) else {
        return;
    };
    let mut terminal = wizard(&lab);
    terminal.send_line("1").unwrap();
    see(
        &mut terminal,
        "The cfengine master server is being configured on: master",
    );
    answer(&mut terminal, "Would you like to manage clients? [N]: ", "y");
    answer(&mut terminal, "Enter the name of the client to add: ", "client1");
    answer(
        &mut terminal,
        "Enter the name of the client to add: ",
        &format!("client2.{DOMAIN}"),
    );
    // The master cannot log in to this client, so its name is refused.
    answer(&mut terminal, "Enter the name of the client to add: ", "client3");
    answer(&mut terminal, LOGIN, "n");
    see(&mut terminal, "csshsetup client3");
    answer(&mut terminal, "Enter the name of the client to add: ", "");
    see(&mut terminal, "control-c has been disabled");
    for _ in 0..3 {
        terminal.send_control('c').unwrap();
    }
    see(
        &mut terminal,
        "Configuration files have been saved at /var/opt/dsau/cfengine/backups",
    );
    see(&mut terminal, "cfengine keys are being created...");
    terminal.send_control('c').unwrap();
    see(&mut terminal, "cfengine keys have been created, now distributing....");
    terminal.send_control('c').unwrap();
    see(&mut terminal, "on each client...");
    see(&mut terminal, "This may take a");
    terminal.send_control('c').unwrap();
    terminal.send_control('z').unwrap();
    let screen = see(&mut terminal, "The master configuration description template is here:");
    assert!(!screen.contains("failed") && !screen.contains("could not"), "{screen}");
    answer(&mut terminal, "Press \"Enter\" to continue...", "");
    see(
        &mut terminal,
        &format!("Master server (policy host):\r\n    master.{DOMAIN}"),
    );
    see(
        &mut terminal,
        &format!("Managed clients:\r\n    client1.{DOMAIN}\r\n    client2.{DOMAIN}"),
    );
    see(&mut terminal, &format!("-f {ANSWERS}"));
    leave(terminal);

    // The first run of cfagent has fetched the policy.
    for client in ["client1", "client2"] {
        assert_eq!(
            lab.read(client, &format!("{INPUTS}/cf.main")),
            lab.read("master", &format!("{MASTER_INPUTS}/cf.main"))
        );
        lab.ok(client, "/sbin/init.d/cfservd status");
        lab.ok(client, "cfkey --check");
        assert!(
            lab.read(client, "/etc/rc.config.d/cfservd")
                .contains("\nCSYNC_CONFIGURED=1\n")
        );
    }
    lab.ok("master", "/sbin/init.d/cfservd status && cfkey --check");
    assert_eq!(lab.ok("master", &format!("stat -c %a {ANSWERS}")), "600\n");

    // An example of cf.main, switched on as its comment says.
    lab.write(
        "master",
        "/var/opt/dsau/cfengine_master/master_files/etc/motd",
        "the same everywhere\n",
    );
    lab.ok(
        "master",
        &format!("cd {MASTER_INPUTS} && sed -i '/^## Example motd/,/^$/s/^#\\([^#]\\)/\\1/' cf.main && cfagent -p -f ./update.conf"),
    );
    for client in ["client1", "client2"] {
        lab.ok(client, "cfagent --no-lock --no-splay");
        assert_eq!(lab.read(client, "/etc/motd"), "the same everywhere\n");
    }

    // Option 2; the login is set up in place.
    let mut terminal = wizard(&lab);
    terminal.send_line("2").unwrap();
    see(
        &mut terminal,
        "This option will configure additional clients to the cfengine domain.",
    );
    answer(&mut terminal, "Enter the name of the client to add: ", "client3");
    answer(&mut terminal, LOGIN, "");
    answer(&mut terminal, "(yes/no) ", "yes");
    see(&mut terminal, &format!("password of root on client3.{DOMAIN}: "));
    // The terminal drops what is typed before the echo is off.
    std::thread::sleep(std::time::Duration::from_millis(300));
    terminal.send_line("lab").unwrap();
    see(
        &mut terminal,
        &format!("The client client3.{DOMAIN} has been added to the cfengine domain"),
    );
    leave(terminal);
    assert_eq!(lab.read("client3", "/etc/motd"), "the same everywhere\n");
    assert!(
        lab.read("master", ANSWERS)
            .ends_with(&format!("CLIENT=client3.{DOMAIN}\n"))
    );

    // cfrun reaches all three clients and the master, and only the master may use it.
    lab.write(
        "master",
        "/var/opt/dsau/cfengine_master/master_files/etc/motd",
        "changed\n",
    );
    let ran = lab.sh("master", "cfrun -- --inform");
    assert_eq!(ran.code, 0, "{}", ran.all());
    for host in ["client1", "client2", "client3", "master"] {
        assert_eq!(lab.read(host, "/etc/motd"), "changed\n", "{}", ran.all());
    }

    // The recorded answers repeat the configuration and change no key or policy.
    let state = "cd /var/opt/dsau && cat cfengine/ppkeys/*.pub cfengine_master/inputs/* | sha256sum";
    let before = lab.ok("master", state);
    let screen = lab.ok("master", &format!("/opt/dsau/sbin/csync_wizard -f {ANSWERS}"));
    assert!(screen.contains("has completed the configuration"), "{screen}");
    assert_eq!(lab.ok("master", state), before);
    lab.ok("client2", "cfagent --no-lock --no-splay");
    assert!(
        lab.ok("master", "ls /var/opt/dsau/cfengine/backups").contains("v_2"),
        "each run makes a backup"
    );
}

#[test]
fn key_renewal_is_all_or_nothing() {
    let Some(lab) = lab(3, &["client1", "client2"]) else {
        return;
    };
    lab.write("master", "/root/answers", "CLIENT=client1\nCLIENT=client2\n");
    let screen = lab.ok("master", "csync_wizard -f /root/answers");
    let keys = |host: &str| lab.ok(host, "cfkey -p");
    let old = ["master", "client1", "client2"].map(keys);

    lab.cut("client2");
    lab.write("master", "/root/keys", "ACTION=keys\n");
    let ran = lab.sh("master", "csync_wizard -f /root/keys");
    assert_eq!(ran.code, 4, "{screen}{}", ran.all());
    assert!(
        ran.out.contains(&format!("client2.{DOMAIN} cannot be updated")),
        "{}",
        ran.all()
    );
    lab.heal("client2");
    assert_eq!(old, ["master", "client1", "client2"].map(keys));

    lab.ok("master", "csync_wizard -f /root/keys");
    let new = ["master", "client1", "client2"].map(keys);
    assert!(old.iter().zip(&new).all(|(old, new)| old != new));
    for client in ["client1", "client2"] {
        lab.ok(client, "cfagent --no-lock --no-splay");
    }

    lab.write("master", "/root/remove", "ACTION=remove\nCLIENT=client2\n");
    lab.ok("master", "csync_wizard -f /root/remove");
    assert_eq!(lab.sh("client2", "/sbin/init.d/cfservd status").code, 3);
    assert_eq!(lab.sh("client2", &format!("ls {INPUTS}/update.conf")).code, 2);
    lab.ok("client1", "cfagent --no-lock --no-splay");
    // Restoring its old policy does not help it: its key is removed.
    lab.ok(
        "client2",
        "cp -r /var/opt/dsau/cfengine/inputs.removed/. /var/opt/dsau/cfengine/inputs/",
    );
    lab.write("master", &format!("{MASTER_INPUTS}/probe"), "secret\n");
    lab.sh("client2", "cfagent --no-lock --no-splay");
    assert_eq!(lab.sh("client2", &format!("ls {INPUTS}/probe")).code, 2);
}

#[test]
fn killed_wizard_is_completed_or_reverted() {
    let Some(mut site) = lab(2, &["client1"]) else { return };
    let mut moments = vec![
        "keys are being created",
        "now distributing",
        "on each client...",
        "This may take a",
    ];
    let mut late = 0;
    while let Some(moment) = moments.pop() {
        let lab = &site;
        let mut terminal = wizard(lab);
        terminal.send_line("1").unwrap();
        answer(&mut terminal, "Would you like to manage clients? [N]: ", "y");
        answer(&mut terminal, "Enter the name of the client to add: ", "client1");
        answer(&mut terminal, "Enter the name of the client to add: ", "");
        see(&mut terminal, moment);
        lab.sh("master", "pkill -9 csync_wizard");
        let _ = terminal.exp_eof();
        assert_eq!(lab.sh("master", "csync_wizard </dev/null").code, 0);
        if lab.sh("master", &format!("ls {MASTER_INPUTS}/cf.main")).code == 0 {
            // The wizard had finished before it was killed: repeat from the beginning.
            lab.ok("client1", "cfagent --no-lock --no-splay");
            lab.ok("master", "csync_wizard --check");
            late += 1;
            assert!(late < 10, "never killed in time");
            moments.push(moment);
            site = self::lab(2, &["client1"]).unwrap();
            continue;
        }
        assert_eq!(
            lab.sh("master", &format!("ls {MASTER_INPUTS}/cf.main")).code,
            2,
            "{moment}"
        );
        for host in ["master", "client1"] {
            assert!(
                lab.read(host, "/etc/rc.config.d/cfservd")
                    .contains("\nCSYNC_CONFIGURED=0\n")
            );
            assert_eq!(lab.sh(host, "/sbin/init.d/cfservd status").code, 3, "{host} {moment}");
        }
        assert_eq!(
            lab.sh("client1", &format!("ls {INPUTS}/update.conf")).code,
            2,
            "{moment}"
        );
    }
    // The alternative: the interrupted work is finished on request.
    let lab = site;
    let mut terminal = wizard(&lab);
    terminal.send_line("1").unwrap();
    answer(&mut terminal, "Would you like to manage clients? [N]: ", "y");
    answer(&mut terminal, "Enter the name of the client to add: ", "client1");
    answer(&mut terminal, "Enter the name of the client to add: ", "");
    see(&mut terminal, "This may take a");
    lab.sh("master", "pkill -9 csync_wizard");
    let _ = terminal.exp_eof();
    let screen = lab.ok("master", "printf 'y\n\n\n9\n' | csync_wizard");
    assert!(
        screen.contains("was interrupted while it was setting up the master"),
        "{screen}"
    );
    assert!(screen.contains("has completed the configuration"), "{screen}");
    lab.ok("client1", "cfagent --no-lock --no-splay");
    lab.ok("master", "csync_wizard --check");
}

#[test]
fn start_script_honours_csync_configured() {
    let Some(lab) = lab(1, &[]) else { return };
    let script = "/sbin/init.d/cfservd";
    let ran = lab.sh("master", &format!("{script} start"));
    assert_eq!(ran.code, 2, "{}", ran.all());
    assert!(
        ran.out.contains("set CSYNC_CONFIGURED=1 in /etc/rc.config.d/cfservd"),
        "{}",
        ran.all()
    );
    assert_eq!(lab.sh("master", &format!("{script} status")).code, 3);
    assert_eq!(lab.sh("master", &format!("{script} dance")).code, 1);
    assert!(
        lab.ok("master", &format!("{script} start_msg"))
            .starts_with("Starting ")
    );

    lab.write("master", "/root/answers", "ACTION=master\n");
    lab.ok("master", "csync_wizard -f /root/answers");
    let pid = lab.ok("master", "cat /var/opt/dsau/cfengine/cfservd.pid");
    assert!(lab.ok("master", &format!("{script} status")).contains(pid.trim()));
    assert!(lab.ok("master", &format!("{script} start")).contains("already runs"));
    lab.ok("master", &format!("{script} restart"));
    assert_ne!(lab.ok("master", "cat /var/opt/dsau/cfengine/cfservd.pid"), pid);
    // Several callers do not get in each other's way.
    lab.ok(
        "master",
        &format!(
            "for i in 1 2 3 4; do {script} restart & all=\"$all $!\"; done
            for pid in $all; do wait $pid || exit 1; done; {script} status"
        ),
    );
    lab.ok("master", &format!("{script} stop"));
    assert_eq!(lab.sh("master", "pgrep cfservd").code, 1);
    assert!(lab.ok("master", &format!("{script} stop")).contains("does not run"));
    // The process number in the pid file now belongs to another program.
    lab.ok(
        "master",
        "sleep 300 >/dev/null 2>&1 & echo $! >/var/opt/dsau/cfengine/cfservd.pid",
    );
    lab.ok("master", &format!("{script} stop; pgrep sleep"));
    lab.ok("master", &format!("{script} start && {script} status && {script} stop"));
    // Or to a script with the name of the daemon: after a power cut it may be the start script itself.
    lab.ok(
        "master",
        "printf '#!/bin/sh\\nsleep 300; :\\n' >/tmp/cfservd && chmod 755 /tmp/cfservd && \
         { /tmp/cfservd >/dev/null 2>&1 & echo $! >/var/opt/dsau/cfengine/cfservd.pid; } && \
         until [ \"$(cat /proc/$!/comm)\" = cfservd ]; do sleep 0.01; done",
    );
    // It raises the limit of open files even if that of the shell is low.
    let said = lab.ok(
        "master",
        &format!("ulimit -S -n 512; {script} start && {script} status"),
    );
    assert!(said.contains("cfservd started."), "{said}");
    let limits = "grep 'open files' /proc/$(cat /var/opt/dsau/cfengine/cfservd.pid)/limits";
    let soft: u32 = lab
        .ok("master", limits)
        .split_whitespace()
        .nth(3)
        .unwrap()
        .parse()
        .unwrap();
    assert!(soft >= 8192, "{soft}");
}

#[test]
fn unwritable_path_is_reported_first() {
    let Some(lab) = lab(1, &[]) else { return };
    let place = "/var/opt/dsau/cfengine_master";
    lab.ok(
        "master",
        &format!("mkdir -p {place} && mount -t tmpfs -o ro none {place}"),
    );
    lab.write("master", "/root/answers", "ACTION=master\n");
    let ran = lab.sh("master", "csync_wizard -f /root/answers");
    assert_eq!(ran.code, 1, "{}", ran.all());
    assert!(ran.err.contains(&format!("cannot write to {place}: ")), "{}", ran.all());
    assert_eq!(lab.sh("master", "ls /var/opt/dsau/cfengine/backups").code, 2);
    lab.ok("master", &format!("umount {place} && csync_wizard -f /root/answers"));
}

#[test]
fn quick_says_a_line_for_each_host() {
    let Some(lab) = Lab::trusted(3) else { return };
    let output = lab.ok("master", "csync_wizard --quick client1 2>&1");
    assert_eq!(
        output,
        "master.lab.example.com: set up as the master\n\
         client1.lab.example.com: set up as a client\n\
         Next: put files below /var/opt/dsau/cfengine_master/master_files/all,\n\
         or rules into /var/opt/dsau/cfengine_master/inputs/cf.main, and run 'cfrun'.\n"
    );
    lab.ok("client2", "mv /root/.ssh/authorized_keys /root");
    let failed = lab.sh("master", "cexec --mux-exit; csync_wizard --quick client2");
    assert!(
        failed.code != 0 && failed.out.contains("--retry") && !failed.out.contains("set up as"),
        "{}",
        failed.all()
    );
    lab.ok("client2", "mv /root/authorized_keys /root/.ssh");
    let output = lab.ok("master", "csync_wizard --quick --verbose client2");
    assert!(output.contains("keys are being created"), "{output}");
}
