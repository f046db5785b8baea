//! Sessions on shared connections, with control masters of all kinds.

use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

use super::tests::started;
use super::*;
use crate::ssh::multiplex::{MasterSetup, protocol};
use crate::ssh::{Cause, Launch, MuxTarget};
use dsau_base::hosts::Host;

struct Lines(Vec<String>);

impl Sink for Lines {
    fn line(&mut self, _: usize, _: &Host, _: Stream, line: &[u8]) {
        self.0.push(String::from_utf8_lossy(line).into_owned());
    }
    fn done(&mut self, _: usize, _: &Report) {}
}

/// A command for the master at `socket`. The process that serves as fallback prints `plain`; one that makes a new master
/// prints `keeping`.
fn job(socket: &Path) -> Job {
    Job {
        host: Host::named("h").unwrap(),
        start: Launch {
            argv: vec!["/bin/sh".into(), "-c".into(), "echo plain".into()],
            ssh: false,
            mux: Some(MuxTarget {
                socket: socket.to_path_buf(),
                options: vec!["-c".into(), "echo keeping".into()],
                request: [protocol::hello(), protocol::new_session(1, b"true", &[])].concat(),
                timeout: Duration::from_millis(300),
                master: None,
            }),
            env: Vec::new(),
        }
        .into(),
        input: Input::Held,
    }
}

/// Runs a command over a new connection, with a script in place of the ssh that logs in. The script gets `$S`, the path
/// for the master's socket, `$E`, the file for messages, and `$O`, a socket whose master gives `answer`. `listens`: the
/// server accepts the connection; what was written into it is the last value.
fn held(script: &str, answer: &[u8], listens: bool) -> (State, Vec<String>, String) {
    let dir = tempfile::tempdir().unwrap();
    let wanted = dir.path().join("s");
    let ready = dir.path().join("o");
    let ssh = dir.path().join("ssh");
    let owner = UnixListener::bind(&ready).unwrap();
    let far = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = far.local_addr().unwrap().port();
    let far = listens.then_some(far);
    let names = "E=$2 S=${3#-oControlPath=}";
    dsau_base::sys::samples::write_program(&ssh, format!("#!/bin/sh\n{names} O={}\n{script}\n", ready.display()));

    let mut job = job(&wanted);
    started(&mut job).mux.as_mut().unwrap().master = Some(MasterSetup {
        name: "127.0.0.1".into(),
        port,
        timeout: Duration::from_secs(5),
        argv: vec![ssh.into()],
    });

    let answer = answer.to_vec();
    std::thread::spawn(move || {
        let (mut stream, _) = owner.accept().unwrap();
        let _ = stream.write_all(&answer);
        std::thread::sleep(Duration::from_millis(50));
    });

    let mut lines = Lines(Vec::new());
    let reports = run(&[job], &Options::default(), None, &mut lines).unwrap();
    let mut text = String::new();
    if let Some(far) = far {
        far.accept().unwrap().0.read_to_string(&mut text).unwrap();
    }
    if text == "took it" {
        assert!(wanted.exists(), "the socket is where the next command looks for it");
    }
    (reports[0].state.clone(), lines.0, text)
}

#[test]
fn new_master_takes_the_command() {
    let answer = [hello(), opened(), exit(7)].concat();
    let got = held("printf 'took it'; mv $O $S", &answer, true);
    assert_eq!(got, (State::Exited(7), vec![], "took it".into()));
}

#[test]
fn ssh_connects_when_we_cannot() {
    let got = held("exit 9", b"", false);
    assert_eq!(got, (State::Exited(0), vec!["keeping".into()], String::new()));
}

#[test]
fn failed_login_of_a_new_master() {
    let got = held("echo 'h: Permission denied (publickey).' >$E; exit 255", b"", true);
    let State::Unreachable(trouble) = got.0 else {
        panic!("{got:?}");
    };
    assert_eq!(trouble.cause, Cause::Auth);
    for script in ["exit 255", "exit 1", "exit 0"] {
        let got = held(script, b"", true);
        assert_eq!((got.0, got.1), (State::Exited(0), vec!["plain".into()]), "{script}");
    }
    let got = held("kill -9 $$", b"", true);
    assert_eq!(got.0, State::Killed(9));
}

fn run_one(socket: &Path, options: &Options) -> (State, Vec<String>, u32) {
    let mut lines = Lines(Vec::new());
    let reports = run(&[job(socket)], options, None, &mut lines).unwrap();
    (reports[0].state.clone(), lines.0, reports[0].attempts)
}

fn packet(numbers: &[u32], text: &[u8]) -> Vec<u8> {
    let size = u32::try_from(numbers.len() * 4 + text.len()).unwrap();
    let mut packet = size.to_be_bytes().to_vec();
    packet.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    packet.extend(text);
    packet
}

fn hello() -> Vec<u8> {
    packet(&[1, 4], b"")
}

fn opened() -> Vec<u8> {
    packet(&[0x8000_0006, 1, 5], b"")
}

fn alive() -> Vec<u8> {
    packet(&[0x8000_0005, 1, 77], b"")
}

fn exit(status: u32) -> Vec<u8> {
    packet(&[0x8000_0004, 5, status], b"")
}

/// What a master does after its answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Then {
    /// Confirms that it is alive.
    Lives,
    /// Accepts one more connection and exits before it answers, like a process that is being killed.
    Dies,
    /// Accepts one more connection and never answers.
    Hangs,
    /// Exits at once.
    Gone,
}

/// A master that reads one request and then sends these bytes. Gives the result of the command.
fn owner(answer: &[u8], then: Then) -> (State, Vec<String>) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("s");
    let listener = UnixListener::bind(&path).unwrap();
    let answer = answer.to_vec();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let wanted = job(Path::new("x")).launch().mux.as_ref().unwrap().request.len() + 3;
        let mut request = vec![0; wanted];
        stream.read_exact(&mut request).unwrap();
        let listener = (then != Then::Gone).then_some(listener);
        stream.write_all(&answer).unwrap();
        drop(stream);

        let Some(listener) = listener else { return };
        // A clear answer causes no second request.
        listener.set_nonblocking(true).unwrap();
        let until = Instant::now() + Duration::from_millis(600);
        while Instant::now() < until {
            match (listener.accept(), then) {
                (Ok((mut stream, _)), Then::Lives) => stream.write_all(&[hello(), alive()].concat()).unwrap(),
                (Ok(_), Then::Dies) => return,
                (Ok((stream, _)), _) => {
                    std::thread::sleep(Duration::from_millis(600));
                    drop(stream);
                }
                (Err(_), _) => std::thread::sleep(Duration::from_millis(5)),
            }
        }
    });
    let (state, lines, attempts) = run_one(&path, &Options::default());
    assert_eq!(attempts, 1);
    (state, lines)
}

#[test]
fn session_gives_the_exit_status() {
    for status in [0, 7, 255] {
        let answer = [hello(), opened(), exit(status)].concat();
        assert_eq!(
            owner(&answer, Then::Lives),
            (State::Exited(u8::try_from(status).unwrap()), vec![])
        );
    }
}

#[test]
fn refused_session_gets_its_own_connection() {
    let plain = (State::Exited(0), vec!["plain".to_string()]);
    let refused = packet(&[0x8000_0003, 1, 4], b"full");
    let denied = packet(&[0x8000_0002, 1, 2], b"no");
    let other_version = packet(&[1, 5], b"");
    for answer in [
        [hello(), refused].concat(),
        [hello(), denied].concat(),
        other_version,
        b"HTTP/1.1 400 Bad Request\r\n".to_vec(),
        vec![255; 100_000],
        hello(),
        Vec::new(),
    ] {
        assert_eq!(owner(&answer, Then::Lives), plain);
        assert_eq!(owner(&answer, Then::Gone), plain);
    }
}

#[test]
fn lost_connection_differs_from_missing_status() {
    let begun = [hello(), opened()].concat();
    assert_eq!(owner(&begun, Then::Lives), (State::Exited(255), vec![]));
    for then in [Then::Gone, Then::Dies, Then::Hangs] {
        let State::Unreachable(trouble) = owner(&begun, then).0 else {
            panic!("the loss was not seen");
        };
        assert_eq!(trouble.cause, Cause::Lost);
    }
    let upset = [begun, vec![255; 8]].concat();
    assert!(matches!(owner(&upset, Then::Lives).0, State::Unreachable(_)));
}

#[test]
fn missing_master_is_started() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("s");
    let keeping = (State::Exited(0), vec!["keeping".to_string()], 1);
    assert_eq!(run_one(&path, &Options::default()), keeping);
    drop(UnixListener::bind(&path).unwrap());
    assert_eq!(run_one(&path, &Options::default()), keeping);
}

#[test]
fn silent_master_is_given_up() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("s");
    let _listener = UnixListener::bind(&path).unwrap();
    let started = Instant::now();
    let (state, lines, _) = run_one(&path, &Options::default());
    assert_eq!((state, lines), (State::Exited(0), vec!["plain".to_string()]));
    assert!(started.elapsed() >= Duration::from_millis(300));
    assert!(!path.exists());
}

#[test]
fn time_out_closes_the_session() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("s");
    let listener = UnixListener::bind(&path).unwrap();
    let owner = std::thread::spawn(move || {
        let (mut stream, _): (UnixStream, _) = listener.accept().unwrap();
        stream.write_all(&[hello(), opened()].concat()).unwrap();
        let mut all = Vec::new();
        stream.read_to_end(&mut all).unwrap();
    });

    let limit = Duration::from_millis(200);
    let options = Options {
        command_timeout: Some(limit),
        ..Options::default()
    };
    assert_eq!(run_one(&path, &options).0, State::TimedOut(limit));
    owner.join().unwrap();
}
