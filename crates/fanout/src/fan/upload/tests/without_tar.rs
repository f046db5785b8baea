//! Hosts that have only a shell and the core utilities.

use super::*;
use crate::fan::copy_fixtures::{listing, odd_tree, programs, shell};

fn send_on(programs: &Path, source: &Path, options: UploadOptions) -> Sent {
    deliver_on_path(pack(&[source.to_path_buf()]), options, Some(programs.into()))
}

#[test]
fn result_is_the_same_as_with_tar() {
    for (also, keep) in [("", true), ("", false), ("tar", true), ("find xargs", true)] {
        let dir = tempfile::tempdir().unwrap();
        let programs = programs(also);
        let tree = odd_tree(dir.path());
        // New directories inherit this bit.
        shell(dir.path(), "mkdir -m 2755 usual bare");

        let to = |name: &str| UploadOptions {
            keep,
            delete: true,
            ..options(dir.path().join(name))
        };
        let changes = [
            ":",
            "echo x >>tree/big; echo x >'tree/*'; mkdir tree/new; ln -sfn other tree/dangling; rm -r tree/.hidden* tree/new?line*",
            "echo y >tree/--",
        ];
        for change in changes {
            shell(dir.path(), &format!("export LC_ALL=C; {change}"));
            ok(&deliver(pack(std::slice::from_ref(&tree)), to("usual")));
            ok(&send_on(programs.path(), &tree, to("bare")));
            let [usual, bare] = ["usual/tree", "bare/tree"].map(|name| listing(&dir.path().join(name), keep));
            assert_eq!(usual, bare, "{also}: {change}");
        }

        let again = send_on(programs.path(), &tree, to("bare"));
        assert_eq!((again.outcome.sent, again.outcome.removed), (0, 0), "{also}");
        assert!(dir.path().join("bare/tree/holes").metadata().unwrap().blocks() < 1000);
        assert_eq!(left(&dir.path().join("bare")), [""; 0]);
    }
}

#[test]
fn names_beyond_one_command_arrive() {
    let dir = tempfile::tempdir().unwrap();
    let programs = programs("");
    let script = "mkdir -p tree to/tree; cd tree; mkdir $(seq -f %0250g 250); for d in *; do echo $d >$d/f; done";
    shell(dir.path(), script);
    let tree = dir.path().join("tree");
    let to = dir.path().join("to");
    ok(&send_on(programs.path(), &tree, options(&to)));
    same(&tree, &to.join("tree"));
}

#[test]
fn other_tar_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let programs = programs("");
    program(
        &programs.path().join("busybox"),
        "#!/bin/sh\necho 'tar (busybox)'; exit 1\n",
    );
    symlink("busybox", programs.path().join("tar")).unwrap();
    fs::write(dir.path().join("f"), "new").unwrap();
    ok(&send_on(
        programs.path(),
        &dir.path().join("f"),
        options(dir.path().join("g")),
    ));
    assert_eq!(fs::read(dir.path().join("g")).unwrap(), b"new");
}

#[test]
fn missing_program_is_named() {
    let dir = tempfile::tempdir().unwrap();
    shell(
        dir.path(),
        "mkdir tree to; echo x >tree/f; ln -s f tree/l; mkfifo tree/p",
    );

    let tree = dir.path().join("tree");
    let to = dir.path().join("to");
    for name in "chmod dd head ln mkdir mkfifo mv rm sha256sum stat tr tar".split(' ') {
        let programs = programs("tar");
        fs::remove_file(programs.path().join("tar")).unwrap();
        if name == "tar" {
            program(&programs.path().join(name), "#!/no/such/loader\n");
        } else {
            fs::remove_file(programs.path().join(name)).unwrap();
        }

        let sent = send_on(programs.path(), &tree, options(&to));
        assert_eq!(sent.state, State::Exited(1), "{name}");
        assert!(
            sent.err.contains(&format!("{name}: ")) && !sent.err.contains("truncated"),
            "{name}: {}",
            sent.err
        );
        assert_eq!(fs::read_dir(&to).unwrap().count(), 0, "{name}");
    }
}

#[test]
fn broken_plain_archive_leaves_the_old_file() {
    let dir = tempfile::tempdir().unwrap();
    let programs = programs("");
    let file = dir.path().join("f");
    let target = dir.path().join("g");
    fs::write(&file, vec![1; 300]).unwrap();

    let upload = Upload::new(pack(&[file]), options(&target));
    let mut talk = upload.talk();
    let mut reply = fan::protocol::Reply::default();
    talk.start(&mut reply);
    talk.receive(b"dsau-ccp ready 0:0 as no-tar no-xargs\ndsau-ccp end\n", &mut reply);

    let whole = reply.queued().concat();
    let mut command = OsString::from(format!("PATH={} ", programs.path().display()));
    command.push(&upload.command()[0]);
    let start = whole.rfind(b"file 300 ").unwrap();
    fs::write(&target, "old").unwrap();
    for cut in (start..whole.len()).step_by(23).chain([whole.len() - 1]) {
        let (well, err) = receive(&command, &whole[..cut]);
        assert_eq!((well, err.as_str()), (false, "the copy arrived truncated\n"), "{cut}");
    }

    let mut damaged = whole.clone();
    damaged[start + 100] ^= 2;
    assert!(
        receive(&command, &damaged)
            .1
            .contains("the copy does not match what was sent")
    );
    assert_eq!(fs::read(&target).unwrap(), b"old");
    assert_eq!(left(dir.path()), [""; 0]);
    assert_eq!(receive(&command, &whole), (true, String::new()));
}

#[test]
fn old_parts_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let programs = programs("");
    shell(dir.path(), "touch f .ccp.part.new; touch -d '8 days ago' .ccp.part.old");
    ok(&send_on(
        programs.path(),
        &dir.path().join("f"),
        options(dir.path().join("g")),
    ));
    assert_eq!(left(dir.path()), [".ccp.part.new"]);
}
