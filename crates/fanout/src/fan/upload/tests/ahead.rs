//! What is sent before the host has read it.

use super::*;
use crate::fan::protocol::Reply;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

#[test]
fn send_window_follows_the_reports_of_tar() {
    let from = tempfile::tempdir().unwrap();
    let file = from.path().join("file");
    fs::write(&file, vec![b'x'; 3_000_000]).unwrap();
    let upload = Upload::new(pack(&[file]), options("/there"));
    let mut talk = upload.talk();
    let mut reply = Reply::default();

    // A file takes all that is written: what is not allowed is not written.
    let mut sink = tempfile::tempfile().unwrap();
    let mut buffer = vec![0; 64 * 1024];
    let mut given = |reply: &mut Reply| {
        let before = sink.metadata().unwrap().len();
        reply.write(&mut sink, &mut buffer).unwrap();
        sink.metadata().unwrap().len() - before
    };

    talk.start(&mut reply);
    for said in ["ready 0:0 \n", "end\n"] {
        talk.receive(format!("dsau-ccp {said}").as_bytes(), &mut reply);
    }
    given(&mut reply);
    talk.receive(b"dsau-ccp go\n", &mut reply);
    assert_eq!(given(&mut reply), 512 << 10);
    assert_eq!(given(&mut reply), 0);
    talk.receive(b".", &mut reply);
    assert_eq!(given(&mut reply), 128 << 10);
    talk.receive(b"..", &mut reply);
    assert_eq!(given(&mut reply), 256 << 10);

    // What is no such word is for the user, also right behind one.
    talk.receive(b".something\n.", &mut reply);
    assert_eq!(reply.take_shown(), [b"something"]);
    assert_eq!(given(&mut reply), 256 << 10);
    talk.receive(&[b'.'; 20], &mut reply);
    assert!(given(&mut reply) > 3_000_000 - (9 << 17));
    assert!(reply.is_finished());
    assert_eq!(talk.end(true), [""; 0]);
}

#[test]
fn slow_tar_is_not_sent_everything() {
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    let file = from.path().join("file");
    fs::write(&file, vec![b'x'; 3_000_000]).unwrap();
    let upload = Upload::new(pack(std::slice::from_ref(&file)), options(to.path()));
    let mut launch = local_launch(&upload.command());

    // It begins late, and says so.
    let tar = from.path().join("tar");
    let script = "#!/bin/sh\nsleep 1; : >ready\nexec /bin/tar \"$@\"\n";
    let text = script.replace("ready", &from.path().join("ready").to_string_lossy());
    program(&tar, &text);
    launch.env.push(("PATH".into(), path_with(from.path())));

    let job = Job {
        host: Host::parse("here").unwrap(),
        start: launch.into(),
        input: upload.input(0),
    };
    let ready = from.path().join("ready");
    let most = AtomicU64::new(0);
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                let written = upload.progress().0;
                if !ready.exists() {
                    most.fetch_max(written, Ordering::Relaxed);
                }
                thread::sleep(Duration::from_millis(2));
            }
        });
        let reports = fan::run(&[job], &Options::default(), None, &mut OutputLog::default());
        done.store(true, Ordering::Relaxed);
        assert_eq!(reports.unwrap()[0].state, State::Exited(0));
    });
    assert_eq!(most.into_inner(), (512 << 10) + "put much\n".len() as u64);
    same(&file, &to.path().join("file"));
}
