//! PACKED: when it is agreed, and which files share a block.

use std::os::unix::fs::PermissionsExt;

use super::*;

#[test]
fn unknown_or_disabled_features_are_not_confirmed() {
    for (compress, asked, got) in [
        (true, u32::MAX, PACKING),
        (false, u32::MAX, PLAIN),
        (true, PLAIN, PLAIN),
    ] {
        let running = Running::start(short(), |config| config.compress = compress);
        let mut stream = running.tls();
        greeting(asked).encode(1, stream.buffer()).unwrap();
        let welcome = reply(&mut stream);
        assert!(
            matches!(welcome, Some(Reply::Welcome { features, .. }) if features == got),
            "{asked:#x}: {welcome:?}"
        );
    }
}

/// The frames of a fetch, each as a list of frame types: one, or those inside a PACKED.
fn pieces(running: &Running, paths: &[&str]) -> Vec<Vec<u8>> {
    let mut stream = running.tls();
    greeting(PACKING).encode(1, stream.buffer()).unwrap();
    assert!(matches!(reply(&mut stream), Some(Reply::Welcome { .. })));
    assert!(matches!(reply(&mut stream), Some(Reply::Revision(None))));
    Request::Fetch { root: running.root() }
        .encode(2, stream.buffer())
        .unwrap();

    let files = paths.iter().map(|path| running.want(path)).collect();
    Request::Want { last: true, files }.encode(2, stream.buffer()).unwrap();
    let mut pieces = Vec::new();
    let mut frames = Vec::new();
    while !matches!(pieces.last().map(Vec::as_slice), Some([.., 0x89])) {
        let (header, payload) = wire::read_frame(&mut stream, wire::MAX_REPLY).unwrap().unwrap();
        let mut kinds = vec![header.bytes()[4]];
        if header.is_packed() {
            wire::unpack(header, &payload, &mut frames).unwrap();
            kinds.clear();
            let mut rest = &frames[..];
            while let Some((header, _)) = wire::read_frame(&mut rest, wire::MAX_REPLY).unwrap() {
                kinds.push(header.bytes()[4]);
            }
        }
        pieces.push(kinds);
    }
    pieces
}

#[test]
fn private_file_has_its_own_packed_block() {
    // The client is root, and must own the private file.
    testkit::needs!("root");
    let running = Running::start(short(), |_| ());
    let root = running.dir.path().join("srv");
    for name in ["a", "b", "secret", "y", "z"] {
        std::fs::write(root.join(name), name.repeat(1000)).unwrap();
    }

    let file = [0x85, 0x86, 0x87];
    let all = ["a", "b", "secret", "y", "z"];
    let together = [&[&file[..]; 5].concat()[..], &[0x89]].concat();
    assert_eq!(pieces(&running, &all), [together]);
    // Readable for its owner only, who is the client's user.
    std::fs::set_permissions(root.join("secret"), std::fs::Permissions::from_mode(0o600)).unwrap();

    let two = [&file[..]; 2].concat();
    assert_eq!(
        pieces(&running, &all),
        [two.clone(), file.to_vec(), [&two[..], &[0x89]].concat()]
    );
}
