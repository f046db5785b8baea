//! The launcher with which cfservd starts the agent under systemd. `tests/scenarios/selinux` has pushes through it.

use support::lab::Lab;

const RUN: &str = "/opt/dsau/libexec/run_service";

#[test]
fn output_and_status_arrive_without_the_bus() {
    let Some(lab) = Lab::of(&["web:systemd"]) else { return };
    lab.ok("web", "systemctl -q mask --now dbus.socket dbus");
    // Like that of cfservd, the output is a pipe.
    let run = |command: &str| lab.sh("web", &format!("set -o pipefail; {RUN} {command} | cat"));

    let ran = run(r#"/bin/sh -c 'printf "%s|" "$@"; umask >&2; exit 7' - '$HOME' '${A}%n' '' 'a; b' ';'"#);
    assert_eq!(
        (ran.code, &*ran.out),
        (7, "$HOME|${A}%n||a; b|;|0077\n"),
        "{}",
        ran.all()
    );
    assert_eq!(run("/missing").code, 127);

    let ran = run("/bin/sh -c 'systemctl daemon-reexec; echo upgraded; exit 3'");
    assert_eq!((ran.code, &*ran.out), (3, "upgraded\n"), "{}", ran.all());

    let stop = r#"/bin/sh -c 'systemctl stop --no-block "$(ps -o unit= $$)"; exec sleep 600'"#;
    assert_eq!(run(stop).code, 128 + 15);

    // A daemon that the command starts outlives it, and inherits no ignored SIGINT.
    let ran = run("/bin/sh -c 'grep SigIgn /proc/self/status; sleep 601 >/dev/null 2>&1 &'");
    assert!(ran.code == 0 && ran.out.ends_with("0\n"), "{}", ran.all());
    lab.ok("web", "pgrep -fx 'sleep 601'");
}
