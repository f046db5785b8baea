//! ssh_config(5) as people have it for their daily work: what `ssh HOST` reaches, all tools reach, and the output is the
//! host's alone.

use crate::fanout::trusted;
use support::lab::Lab;

/// Runs a command, hands on standard input, and copies a file there and back.
fn works(lab: &Lab, host: &str, what: &str) {
    for option in ["", "--no-mux ", "--stdin "] {
        let ran = lab.sh("master", &format!("echo in | cexec {option}-w {host} 'cat; hostname'"));
        let input = if option == "--stdin " {
            format!("{host}: in\n")
        } else {
            String::new()
        };
        assert_eq!(
            ran.out,
            format!("{input}{host}: client1\n"),
            "{what} {option}: {}",
            ran.all()
        );
        assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{what} {option}");
    }
    lab.ok(
        "master",
        &format!("cd; rm -rf back; mkdir back; echo data >file; ccp -w {host} file /root/copy"),
    );
    lab.ok(
        "master",
        &format!("cd; ccp --rcopy -w {host} /root/copy back; cmp file back/copy.{host}"),
    );
    lab.ok("master", "cexec --mux-exit");
}

#[test]
fn interactive_settings_do_not_disturb() {
    let Some(lab) = trusted(2) else { return };
    let old = lab.read("master", "/root/.ssh/config");
    for settings in [
        "RemoteCommand echo a shell",
        "SessionType none",
        "PermitLocalCommand yes\n LocalCommand echo local text",
        "RequestTTY force\n StdinNull yes\n ForkAfterAuthentication yes",
        "VisualHostKey yes\n LogLevel DEBUG1\n UpdateHostKeys ask",
        "LocalForward 127.0.0.1:1 127.0.0.1:2\n ExitOnForwardFailure yes\n ForwardX11 yes\n Tunnel yes",
    ] {
        lab.write("master", "/root/.ssh/config", format!("Host *\n {settings}\n{old}"));
        works(&lab, "client1", settings);
    }
}
