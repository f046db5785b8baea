//! Tries what the sandbox of cfservd forbids.

use std::fs::{self, File};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;

use dsau::sys::confine;

/// Enters these layers of the sandbox, and prints a line for each operation on `dir` and on the local `port`.
pub fn probe(layers: &str, dir: &Path, port: u16) {
    let held = File::open(dir).unwrap();
    match layers {
        "all" => assert!(confine::confine(65534, 65534).unwrap().is_empty()),
        "landlock" => confine::landlock().unwrap(),
        "filter" => confine::filter().unwrap(),
        "user" => dsau::sys::identity::assume(Some(65534), Some(65534), None, None).unwrap(),
        _ => assert_eq!(layers, "none"),
    }
    let through = format!("/proc/self/fd/{}/key", held.as_raw_fd());
    let mut lines = Vec::new();
    let mut say = |what: &str, done: std::io::Result<()>| {
        let how = done
            .err()
            .map_or("done".to_string(), |error| match error.raw_os_error() {
                Some(1) => "EPERM".to_string(),
                Some(13) => "EACCES".to_string(),
                _ => error.to_string(),
            });
        lines.push(format!("tried {what}: {how}"));
    };
    say("the key", File::open(dir.join("key")).map(|_| ()));
    say("through a descriptor", File::open(through).map(|_| ()));
    say("a file outside", File::open("/etc/passwd").map(|_| ()));
    say("a directory", fs::read_dir(dir).map(|_| ()));
    say(
        "a new file",
        File::create(dir.join(format!("new-{layers}"))).map(|_| ()),
    );
    say(
        "another name",
        fs::rename(dir.join("key"), dir.join("other")).and_then(|()| fs::rename(dir.join("other"), dir.join("key"))),
    );
    say("a connection", TcpStream::connect(("127.0.0.1", port)).map(|_| ()));
    say("a listener", TcpListener::bind("127.0.0.1:0").map(|_| ()));
    say("a program", Command::new("/bin/true").status().map(|_| ()));
    println!("{}", lines.join("\n"));
}
