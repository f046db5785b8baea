//! Messages from a peer: frames, requests to the server, the manifest that a client reads. See `bodies`.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use bstr::{BStr, BString, ByteSlice};
use dsau::fsx::Kind;
use dsau::serve::{Config, Session, SessionAction};
use dsau::sync::{Listing, ManifestReceiver};
use dsau::wire::{self, HEADER, MAX_REPLY, MAX_REQUEST, Reply, Request};

/// The clock of the server.
const NOW: i64 = 1_700_000_000;

/// Any bytes are complete frames followed by the end or an error. A decoded frame encodes to the same bytes, also
/// inside a packed one.
pub fn frames(input: &[u8]) {
    let mut from = input;
    loop {
        let before = from;
        let Ok(read) = wire::read_frame(&mut from, MAX_REPLY) else {
            break;
        };
        let Some((header, payload)) = read else {
            assert!(before.is_empty());
            break;
        };
        assert!(header.len == payload.len() && header.len <= MAX_REPLY);
        let frame = &before[..HEADER + header.len];
        if let Ok(request) = Request::decode(header, &payload)
            && header.len <= MAX_REQUEST
        {
            let mut again = Vec::new();
            request
                .encode(header.id, &mut again)
                .expect("what was read can be sent");
            assert_eq!(again.as_bstr(), frame.as_bstr());
        }
        let mut inside = Vec::new();
        match wire::unpack(header, &payload, &mut inside) {
            Ok(()) => packed(&inside),
            Err(_) => assert!(inside.is_empty()),
        }
        if let Ok(reply) = Reply::decode(header, payload) {
            assert!(!header.is_packed());
            let mut again = Vec::new();
            reply.encode(header.id, &mut again).expect("what was read can be sent");
            assert_eq!(again.as_bstr(), frame.as_bstr());
        }
    }
    // The client reads stored manifests from disk.
    if let Ok(entries) = wire::take_manifest(input.to_vec()) {
        let mut again = Vec::new();
        for entry in &entries.to_vec() {
            assert!(wire::relative(entry.path.as_bstr()));
            wire::put_entry(entry, &mut again).expect("what was read can be kept");
        }
        assert_eq!(again.as_bstr(), input.as_bstr());
    }
}

/// A packed frame has complete frames, none of them packed again, and packing them again gives the same content.
fn packed(inside: &[u8]) {
    assert!(!inside.is_empty() && inside.len() <= wire::MAX_UNPACKED);
    let mut from = inside;
    while let Some((header, _)) = wire::read_frame(&mut from, MAX_REPLY).expect("whole frames") {
        assert!(!header.is_packed());
    }
    let (mut packer, mut rest) = (wire::Packer::default(), inside);
    let mut ours = packer.take(&mut rest);
    assert!(rest.is_empty() && ours.len() <= inside.len());
    let (header, payload) = wire::read_frame(&mut ours, MAX_REPLY)
        .expect("our frame is one")
        .expect("there is one");
    if header.is_packed() {
        let mut again = Vec::new();
        wire::unpack(header, &payload, &mut again).expect("what we pack can be unpacked");
        assert_eq!(again.as_bstr(), inside.as_bstr());
    }
    frames(inside);
}

/// Absolute, without empty components and `..`.
fn sound(root: &BStr) -> bool {
    root.strip_prefix(b"/")
        .is_some_and(|rest| wire::relative(rest.strip_suffix(b"/").unwrap_or(rest).as_bstr()))
}

/// The first byte selects the configuration of the server, the others are requests. Nothing is served before the
/// greeting, paths are valid, content belongs to its request, and no options of a client select another policy or
/// ignore locks.
pub fn session(input: &[u8]) {
    let Some((&sort, mut from)) = input.split_first() else {
        return;
    };
    let bit = |number: u8| sort >> number & 1 == 1;
    let known = !bit(0);
    let mut config = Config {
        command: vec!["/opt/dsau/sbin/cfagent".into()],
        deny_bad_clocks: bit(2),
        ..Config::default()
    };
    if !bit(1) {
        config.users = vec!["root".into()];
    }
    config.classes.insert("linux".into());
    let mut session = Session::default();
    let mut welcomed = false;
    let mut is_our_release = false;
    let mut fetch: Option<(u32, BString)> = None;
    while let Ok(Some((header, payload))) = wire::read_frame(&mut from, MAX_REQUEST) {
        // Both end the connection.
        let Ok(mut request) = Request::decode(header, &payload) else {
            break;
        };
        // The corpus would otherwise get no further than the greeting after each release.
        if let Request::Hello(hello) = &mut request
            && !bit(3)
        {
            hello.program = wire::program("dsau");
        }
        let asked = request.clone();
        let mut asked_who = 0;
        let action = session.handle(&config, NOW, header.id, request, &mut |user| {
            asked_who += 1;
            if known && user == "root" {
                Ok(())
            } else {
                Err(dsau::serve::RequestRefusal::identity("a reason for the log"))
            }
        });
        assert_eq!(asked_who, usize::from(!welcomed && matches!(asked, Request::Hello(_))));
        let is_for_all = matches!(
            action,
            SessionAction::Welcome { .. } | SessionAction::Refuse(_) | SessionAction::Report(_)
        );
        assert!(is_for_all || is_our_release, "{asked:?} of another release was served");
        match action {
            SessionAction::Welcome { version, features } => {
                let Request::Hello(hello) = &asked else {
                    panic!("{asked:?} was welcomed")
                };
                assert!(known && !welcomed);
                assert!((wire::VERSIONS.0..=wire::VERSIONS.1).contains(&version));
                assert!((hello.versions.0..=hello.versions.1).contains(&version));
                assert!(!config.deny_bad_clocks || NOW.abs_diff(hello.time) <= 3600);
                assert_eq!(features & !(hello.features & wire::PACKED), wire::REPORTS);
                welcomed = true;
                is_our_release = dsau::version::Release::of(&wire::split_program(&hello.program).1).is_ours();
            }
            SessionAction::Owners { .. } => assert!(welcomed),
            SessionAction::Refuse(refusal) => {
                assert!(!refusal.text.contains("a reason for the log"));
                assert!(!refusal.text.is_empty() && !refusal.log.is_empty());
                assert!(refusal.close || welcomed);
                if refusal.close {
                    break;
                }
            }
            _ if !welcomed => panic!("{asked:?} led to something before the greeting"),
            SessionAction::Manifest { root, .. } | SessionAction::Guess { root, .. } => {
                assert!(sound(root.as_bstr()) && fetch.is_none(), "{root}");
            }
            SessionAction::Wait => {
                let Request::Fetch { root } = &asked else {
                    panic!("{asked:?} is waited upon")
                };
                assert!(fetch.is_none());
                fetch = Some((header.id, root.clone()));
            }
            SessionAction::Files { root, last, .. } => {
                let (id, asked) = fetch.as_ref().expect("content without a fetch");
                assert!(*id == header.id && sound(root.as_bstr()), "{root}");
                assert!(asked.contains_str("/.") || asked.contains_str("//") || *asked == root);
                if last {
                    fetch = None;
                }
            }
            SessionAction::Cut { root, .. } => assert!(fetch.is_none() && sound(root.as_bstr()), "{root}"),
            SessionAction::Ranges { root, file, ranges } => {
                assert!(fetch.is_none() && sound(root.as_bstr()), "{root}");
                let mut done = 0;
                for range in ranges {
                    assert!(range.len > 0 && range.at >= done);
                    done = range.at + range.len;
                }
                assert!(done <= file.size);
            }
            SessionAction::Machine(machine) => assert_eq!(asked, Request::Machine(machine.0)),
            SessionAction::Pin(id) => assert_eq!(asked, Request::Pin(id)),
            SessionAction::Report(report) => {
                assert_eq!(asked, Request::Report(report));
            }
            SessionAction::Policy(policy) => {
                assert!(policy.id.len() <= wire::MAX_NAME);
            }
            SessionAction::Exec { argv, .. } => {
                assert!(config.users.contains(&"root".to_string()) && argv.starts_with(&config.command));
                harmless(&argv);
            }
            SessionAction::Irrelevant => assert!(!config.users.is_empty()),
        }
        assert_eq!(session.awaits_hello(), !welcomed);
    }
}

/// The agent must read these arguments as a run of its own policy with locks, or refuse them.
fn harmless(argv: &[BString]) {
    thread_local! {
        static AGENT: clap::Command = {
            let tool = dsau::tools::all().into_iter().find(|tool| tool.name == "cfagent");
            tool.expect("there is a cfagent").command()
        };
    }
    let words = argv.iter().map(|word| OsStr::from_bytes(word).to_os_string());
    if let Ok(matches) = AGENT.with(Clone::clone).try_get_matches_from(words) {
        for id in ["file", "no-lock", "auto"] {
            let set = matches.value_source(id) == Some(clap::parser::ValueSource::CommandLine);
            assert!(!set, "{id}: {argv:?}");
        }
    }
}

/// The first byte tells whether the client has a manifest, the others are replies of a server. An accepted manifest is
/// a tree: the root first, no duplicates, each entry in a directory that came before it. Stored and read again, it is
/// the same.
pub fn manifest(input: &[u8]) {
    let Some((&sort, mut from)) = input.split_first() else {
        return;
    };
    let mut replies = Vec::new();
    while let Ok(Some((header, payload))) = wire::read_frame(&mut from, MAX_REPLY) {
        let Ok(reply) = Reply::decode(header, payload) else {
            break;
        };
        replies.push(reply);
    }
    let known = sort & 1 == 1;
    read(known, replies.clone());
    // A real server computes the digest of what it sends; random bytes have none.
    let (mut count, mut body) = (0, Vec::new());
    for reply in &mut replies {
        add_digested(reply, &mut body);
        match reply {
            Reply::Entries(entries) => count += entries.len() as u64,
            Reply::ManifestEnd { .. } => {
                let digest = dsau::digest::blake3(&body);
                *reply = Reply::ManifestEnd { count, digest };
            }
            _ => {}
        }
    }
    read(known, replies);
}

/// Appends what a reply adds to the digest of a manifest.
fn add_digested(reply: &Reply, body: &mut Vec<u8>) {
    match reply {
        Reply::Entries(entries) => {
            for entry in entries {
                wire::put_entry(entry, body).expect("what was read can be kept");
            }
        }
        Reply::Unread { .. } => {
            let mut frame = Vec::new();
            reply.encode(0, &mut frame).expect("what was read can be sent");
            body.extend_from_slice(&frame[HEADER..]);
        }
        _ => {}
    }
}

fn read(known: bool, replies: Vec<Reply>) {
    let mut manifest = ManifestReceiver::new(known);
    let mut body = Vec::new();
    for reply in replies {
        let last = reply.clone();
        add_digested(&last, &mut body);
        match manifest.take(reply) {
            Err(_) => return,
            Ok(None) => {}
            Ok(Some(Listing::Unchanged)) => {
                assert!(known && last == Reply::Unchanged && manifest.is_empty());
                return;
            }
            Ok(Some(Listing::Entries(entries, digest))) => {
                assert_eq!(digest, dsau::digest::blake3(&body));
                let (stored, entries) = (entries.as_bytes().to_vec(), entries.to_vec());
                assert!(entries.first().is_none_or(|root| root.path.is_empty()));
                let mut kinds: HashMap<&BStr, Kind> = HashMap::new();
                for entry in &entries {
                    let path = entry.path.as_bstr();
                    assert!(wire::relative(path));
                    if !path.is_empty() {
                        let parent = path.rfind_byte(b'/').map_or(b"".as_bstr(), |at| path[..at].as_bstr());
                        assert_eq!(kinds.get(parent), Some(&Kind::Dir), "{path}");
                    }
                    assert!(kinds.insert(path, entry.kind).is_none(), "{path} came twice");
                }
                for (path, why) in &manifest.unread {
                    assert!(wire::relative(path.as_bstr()) && !why.chars().any(|c| c.is_control() && c != '\t'));
                }
                if manifest.unread.is_empty() {
                    let kept = wire::take_manifest(stored).expect("what was believed is read back");
                    assert_eq!(kept.to_vec(), entries);
                }
                return;
            }
        }
    }
}
