//! `cfservd` on loopback. Clients come from other addresses of 127/8, each with its own root directory.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use dsau::fsx::{Entry, Kind, Source, SourceError};
use dsau::keys::KeyStore;
use dsau::sync::{Listing, Options, Remote, connect, ping};
use support::PATIENCE;
use support::Signal;
use support::server::{Host, Master, SERVER, all, free_port, write_policy};

const POLICY: &str = "control:
   AllowMultipleConnectionsFrom = ( 127. )
admit:
   $ROOT/srv 127.0.0.2
deny:
   $ROOT/srv/secret 127.0.0.2
";

/// A server for `srv`, and a trusted client at 127.0.0.2.
fn pair(policy: &str) -> (Master, Host) {
    let (server, client) = (Host::new(SERVER), Host::new("127.0.0.2"));
    server.meets(&client);
    server.write("srv/a/one", "one\n");
    server.write("srv/a/empty", "");
    server.write("srv/b/big", &"0123456789abcdef".repeat(20_000));
    server.write("srv/secret/key", "secret\n");
    server.write("outside/passwd", "root:x:0:0\n");
    (Master::start(server, policy), client)
}

fn key_file(client: &Host) -> String {
    format!("{}-{}.pub", support::user().name, client.address)
}

fn files(entries: &[Entry]) -> Vec<&Entry> {
    entries.iter().filter(|entry| entry.kind == Kind::File).collect()
}

fn fetch(remote: &mut Remote, root: &Path, wanted: &[&Entry]) -> Vec<(String, Result<Vec<u8>, String>)> {
    let mut got = Vec::new();
    remote
        .fetch(root, wanted, &mut |entry, content| {
            let content = content.map_err(|e| e.to_string()).and_then(|reader| {
                let mut bytes = Vec::new();
                reader.read_to_end(&mut bytes).map(|_| bytes).map_err(|e| e.to_string())
            });
            got.push((entry.path.to_string(), content));
            Ok(())
        })
        .unwrap();
    got
}

fn refused<T: std::fmt::Debug>(result: Result<T, SourceError>) -> String {
    match result {
        Err(SourceError::Refused(text)) => text,
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn tree_is_served_without_denied_paths() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path().join("srv");
    let mut remote = master.connect(&client).unwrap();
    let entries = remote.manifest(&root, &all()).unwrap();
    let paths: Vec<String> = entries.iter().map(|entry| entry.path.to_string()).collect();
    assert_eq!(paths, ["", "a", "a/empty", "a/one", "b", "b/big"]);
    let got = fetch(&mut remote, &root, &files(&entries));
    for (path, content) in got {
        assert_eq!(content.unwrap(), fs::read(root.join(path)).unwrap());
    }
    let Listing::Entries(_, digest) = remote.list(&root, &all(), None).unwrap() else {
        panic!()
    };
    assert_eq!(remote.list(&root, &all(), Some(digest)).unwrap(), Listing::Unchanged);
    fs::write(root.join("a/one"), "two\n").unwrap();
    assert_ne!(remote.list(&root, &all(), Some(digest)).unwrap(), Listing::Unchanged);
    let connected = format!("connected as {}", support::user().name);
    master.says(&connected);
    assert_eq!(master.log().matches(&connected).count(), 1);
}

#[test]
fn thousands_of_files_arrive_in_order() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path().join("srv");
    for i in 0..3000 {
        let path = format!("srv/many/d{}/file-with-a-rather-long-name-{i:05}", i % 7);
        master.host.write(&path, &format!("content {i}"));
    }
    let mut remote = master.connect(&client).unwrap();
    let entries = remote.manifest(&root, &all()).unwrap();
    let wanted = files(&entries);
    let got = fetch(&mut remote, &root, &wanted);
    assert_eq!(got.len(), 3003);
    for (entry, (path, content)) in wanted.iter().zip(&got) {
        assert_eq!(entry.path, *path);
        assert_eq!(content.as_ref().unwrap(), &fs::read(root.join(path)).unwrap());
    }
}

#[test]
fn partly_read_file_does_not_disturb_next() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path().join("srv");
    let mut remote = master.connect(&client).unwrap();
    let entries = remote.manifest(&root, &all()).unwrap();
    let mut wanted = files(&entries);
    wanted.reverse();
    let mut first = Vec::new();
    remote
        .fetch(&root, &wanted, &mut |_, content| {
            let mut byte = [0];
            let count = content.unwrap().read(&mut byte).unwrap();
            first.push(byte[..count].to_vec());
            Ok(())
        })
        .unwrap();
    assert_eq!(first, [b"0".to_vec(), b"o".to_vec(), Vec::new()]);
}

#[test]
fn changed_file_is_reported_and_others_arrive() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path().join("srv");
    let mut remote = master.connect(&client).unwrap();
    let entries = remote.manifest(&root, &all()).unwrap();
    fs::write(root.join("a/one"), "longer than before\n").unwrap();
    fs::remove_file(root.join("a/empty")).unwrap();
    let got = fetch(&mut remote, &root, &files(&entries));
    let said: Vec<bool> = got.iter().map(|(_, content)| content.is_ok()).collect();
    assert_eq!(said, [false, false, true], "{got:?}");
    assert!(got[1].1.as_ref().unwrap_err().contains("changed since it was listed"));
}

#[test]
fn unknown_key_is_refused() {
    let (master, _) = pair(POLICY);
    let stranger = Host::new("127.0.0.9");
    stranger
        .store()
        .trust("root", master.host.address, &master.host.key())
        .unwrap();
    let error = master.connect(&stranger).map(|_| ()).unwrap_err();
    assert!(
        matches!(&error, SourceError::Authentication(text)
        if text.contains("this host's key is not accepted")),
        "{error}"
    );
    master.says("127.0.0.9: refused: its key SHA256:");
    let file = key_file(&stranger);
    master.says(&format!("there is no {file} and that address is not in TrustKeysFrom"));
    assert!(!master.host.work("ppkeys").join(file).exists());
}

#[test]
fn changed_client_key_is_refused() {
    let (master, client) = pair("control:\n TrustKeysFrom = ( 127. )\nadmit:\n $ROOT/srv *\n");
    let name = key_file(&client);
    let file = master.host.work("ppkeys").join(&name);
    let before = fs::read(&file).unwrap();
    for end in ["priv", "pub"] {
        fs::remove_file(client.work(&format!("ppkeys/localhost.{end}"))).unwrap();
    }
    KeyStore::create(&client.store().local()).unwrap();
    let error = master.connect(&client).map(|_| ()).unwrap_err();
    assert!(matches!(error, SourceError::Authentication(_)), "{error}");
    master.says(&format!("is not the one in {name}; a stored key is never replaced"));
    assert_eq!(fs::read(&file).unwrap(), before);
}

#[test]
fn changed_server_key_is_refused_despite_trustkey() {
    let (master, client) = pair(POLICY);
    let other = Host::new("127.0.0.3");
    let file = client.work("ppkeys/root-127.0.0.1.pub");
    fs::write(&file, other.key().pem()).unwrap();
    let options = Options {
        trustkey: true,
        ..master.options(&client)
    };
    let error = connect(SERVER, &options).map(|_| ()).unwrap_err();
    assert!(
        matches!(&error, SourceError::Authentication(text)
        if text.contains("The public key of 127.0.0.1=127.0.0.1 is not the trusted one")),
        "{error}"
    );
    master.says("127.0.0.2: disconnected: it does not accept this server's key");
    assert_eq!(fs::read_to_string(&file).unwrap(), other.key().pem());
}

#[test]
fn first_contact_needs_trustkey_and_trustkeysfrom() {
    let server = Host::new(SERVER);
    server.write("srv/f", "x");
    let client = Host::new("127.0.0.2");
    let master = Master::start(
        server,
        "control:\n TrustKeysFrom = ( 127.0.0.2 )\nadmit:\n $ROOT/srv 127.0.0.2\n",
    );
    let error = master.connect(&client).map(|_| ()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "Not authorized to trust the server=127.0.0.1's public key (trustkey=false)"
    );
    let options = Options {
        trustkey: true,
        ..master.options(&client)
    };
    let mut remote = connect(SERVER, &options).unwrap();
    assert_eq!(
        remote.take_notes(),
        ["Trusting server identity and willing to accept key from 127.0.0.1=127.0.0.1"]
    );
    master.says("accepted on trust (TrustKeysFrom)");
    assert_eq!(
        master
            .host
            .store()
            .trusted(&support::user().name, client.address)
            .unwrap(),
        Some(client.key())
    );
    assert_eq!(
        client.store().trusted("root", master.host.address).unwrap(),
        Some(master.host.key())
    );
    drop(remote);
    assert!(master.connect(&client).is_ok());
}

#[test]
fn known_key_from_other_address_is_refused() {
    let (master, client) = pair(POLICY);
    let file = key_file(&client);
    let moved = Host {
        address: "127.0.0.7".parse().unwrap(),
        ..client
    };
    assert!(matches!(
        master.connect(&moved).map(|_| ()),
        Err(SourceError::Authentication(_))
    ));
    master.says(&format!("its key is known as {file}, but it comes from 127.0.0.7"));
}

#[test]
fn refusal_does_not_reveal_existence() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path();
    symlink("../outside", root.join("srv/way-out")).unwrap();
    symlink(root.join("outside"), root.join("srv/way-out-2")).unwrap();
    symlink("secret", root.join("srv/way-round")).unwrap();
    let mut remote = master.connect(&client).unwrap();
    for path in [
        "outside",
        "outside/passwd",
        "outside/nosuch",
        "srv/../outside/passwd",
        "srv/..",
        "srv/way-out/passwd",
        "srv/way-out/nosuch",
        "srv/way-out/nosuch/deeper",
        "srv/way-out-2/passwd",
        "srv/way-out-2/nosuch",
        "srv/way-out/",
        "srv/secret",
        "srv/secret/key",
        "srv/secret/nosuch",
        "srv/way-round/key",
        "srv/way-round/nosuch",
        "srvx",
    ] {
        let path = root.join(path);
        let asked = path.display();
        assert_eq!(
            refused(remote.manifest(&path, &all())),
            format!("127.0.0.1: access to {asked} denied")
        );
        let entry = Entry {
            path: String::new().into(),
            kind: Kind::File,
            mode: 0,
            uid: 0,
            gid: 0,
            size: 11,
            mtime: 0,
            ctime: 0,
            inode: (0, 0),
            nlink: 1,
            target: String::new().into(),
            digest: None,
        };
        // A fetch of a path with `..` ends the connection; other refusals come file by file.
        let mut heard = Vec::new();
        let result = remote.fetch(&path, &[&entry], &mut |_, content| {
            heard.push(content.map(|_| ()).unwrap_err().to_string());
            Ok(())
        });
        let said = match result {
            Ok(()) => heard.pop().unwrap(),
            Err(error) => error.to_string(),
        };
        assert_eq!(said, format!("127.0.0.1: access to {asked} denied"));
    }
    // Inside the granted tree, "not found" reveals nothing.
    let missing = remote.manifest(&root.join("srv/a/nosuch"), &all());
    assert!(matches!(missing, Err(SourceError::Missing)), "{missing:?}");
    let missing = remote.manifest(&root.join("srv/nosuch/deeper"), &all());
    assert!(matches!(missing, Err(SourceError::Missing)), "{missing:?}");
    // A link is listed, but nothing behind it.
    let entries = remote.manifest(&root.join("srv"), &all()).unwrap();
    let link = entries.iter().find(|entry| entry.path == "way-out").unwrap();
    assert_eq!(
        (link.kind, link.target.to_string()),
        (Kind::Link, "../outside".to_string())
    );
    assert!(!entries.iter().any(|entry| entry.path.starts_with(b"way-out/")));
    let log = master.log();
    assert!(
        log.contains(&format!("127.0.0.2 ({}): refused:", key_file(&client))),
        "{log}"
    );
    assert!(log.contains("no admit rule covers it"), "{log}");
    assert!(log.contains("srv/secret at "), "{log}");
    assert!(!log.contains("panicked"), "{log}");
}

#[test]
fn link_into_the_granted_tree_is_followed() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path();
    symlink(root.join("srv/a"), root.join("elsewhere")).unwrap();
    symlink(root.join("srv/secret"), root.join("elsewhere-2")).unwrap();
    let mut remote = master.connect(&client).unwrap();
    assert_eq!(remote.manifest(&root.join("elsewhere/one"), &all()).unwrap().len(), 1);
    let denied = root.join("elsewhere-2/key");
    let said = refused(remote.manifest(&denied, &all()));
    assert_eq!(said, format!("127.0.0.1: access to {} denied", denied.display()));
}

#[test]
fn wanted_file_outside_root_is_refused() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path();
    symlink("../../outside", root.join("srv/a/up")).unwrap();
    let mut remote = master.connect(&client).unwrap();
    let mut entry = remote.manifest(&root.join("srv/a/one"), &all()).unwrap().remove(0);
    for path in [
        "../../outside/passwd",
        "up/passwd",
        "/etc/passwd",
        "../secret/key",
        "one/..",
    ] {
        entry.path = path.into();
        let got = fetch(&mut remote, &root.join("srv/a"), &[&entry]);
        assert!(got[0].1.is_err(), "{path}: {got:?}");
    }
    assert!(!master.log().contains("panicked"));
}

#[test]
fn links_inside_granted_tree_are_followed() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path();
    symlink("a", root.join("srv/current")).unwrap();
    let mut remote = master.connect(&client).unwrap();
    let path = root.join("srv/current/one");
    let entries = remote.manifest(&path, &all()).unwrap();
    assert_eq!(entries[0].kind, Kind::File);
    assert_eq!(fetch(&mut remote, &path, &[&entries[0]])[0].1, Ok(b"one\n".to_vec()));
}

#[test]
fn host_without_admit_rule_gets_nothing() {
    let (master, _) = pair(POLICY);
    let other = Host::new("127.0.0.4");
    master.host.meets(&other);
    let root = master.host.root.path().join("srv");
    let mut remote = master.connect(&other).unwrap();
    refused(remote.manifest(&root, &all()));
    master.says("does not list this host");
    master.says("cfservd.conf:4:4");
}

#[test]
fn private_file_of_other_user_needs_root_option() {
    testkit::needs!("root");
    for (attr, served) in [("", false), (" root=127.0.0.2", true)] {
        let (master, client) = pair(&format!("admit:\n $ROOT/srv 127.0.0.2{attr}\n"));
        let root = master.host.root.path().join("srv");
        fs::set_permissions(root.join("a/one"), fs::Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::chown(root.join("a/one"), Some(1), Some(1)).unwrap();
        let mut remote = master.connect(&client).unwrap();
        let entries = remote.manifest(&root.join("a"), &all()).unwrap();
        let wanted: Vec<&Entry> = entries.iter().filter(|entry| entry.path == "one").collect();
        assert_eq!(
            wanted[0].digest.is_some(),
            served,
            "a digest tells a guess from the truth"
        );
        let got = fetch(&mut remote, &root.join("a"), &wanted);
        assert_eq!(got[0].1.is_ok(), served, "{got:?}");
    }
}

/// Sends HELLO with any user name, as any program on the client's host can.
fn greet_as(master: &Master, from: &Host, user: &str) -> dsau::tls::ClientStream {
    use dsau::wire::{Hello, Request, VERSIONS};
    let identity = dsau::tls::Identity::new(&from.store().load_local().unwrap()).unwrap();
    let tcp = TcpStream::connect((SERVER, master.port)).unwrap();
    let deadline = dsau::tls::Deadline::after(PATIENCE);
    let (mut stream, _) = identity.connect(tcp, Some(master.host.key()), deadline).unwrap();
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap();
    let hello = Hello {
        versions: VERSIONS,
        features: 0,
        time: now.as_secs().cast_signed(),
        user: user.into(),
        program: dsau::wire::program("test"),
    };
    Request::Hello(hello).encode(0, stream.buffer()).unwrap();
    stream
}

fn replies(stream: &mut dsau::tls::ClientStream, until: impl Fn(&dsau::wire::Reply) -> bool) -> Vec<dsau::wire::Reply> {
    let mut got = Vec::new();
    while let Some((header, payload)) = dsau::wire::read_frame(stream, dsau::wire::MAX_REPLY).unwrap() {
        got.push(dsau::wire::Reply::decode(header, payload).unwrap());
        if got.last().is_some_and(&until) {
            break;
        }
    }
    got
}

#[test]
fn root_option_is_for_root_only() {
    use dsau::wire::{Reply, Request};
    testkit::needs!("root");
    for (user, served) in [("root", true), ("nobody", false)] {
        let (server, client) = (Host::new(SERVER), Host::new(SERVER));
        let file = server.write("srv/private", "x");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::chown(&file, Some(1), Some(1)).unwrap();
        server.store().trust(user, client.address, &client.key()).unwrap();
        let master = Master::start(server, "admit:\n $ROOT/srv 127.0.0.1 root=127.0.0.1\n");
        let mut stream = greet_as(&master, &client, user);
        let root = master.host.root.path().join("srv/private");
        let manifest = Request::Manifest {
            root: root.to_str().unwrap().into(),
            known: None,
            select: all(),
        };
        manifest.encode(1, stream.buffer()).unwrap();
        let got = replies(&mut stream, |reply| matches!(reply, Reply::ManifestEnd { .. }));
        let [Reply::Welcome { .. }, Reply::Revision(_), Reply::Entries(entries), _] = &got[..] else {
            panic!("{got:?}")
        };
        assert_eq!(entries[0].digest.is_some(), served, "{user}");
    }
}

#[test]
fn idle_time_is_no_timeout() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path().join("srv");
    let timeout = Duration::from_secs(3);
    let mut remote = connect(
        SERVER,
        &Options {
            timeout,
            ..master.options(&client)
        },
    )
    .unwrap();
    let entries = remote.manifest(&root, &all()).unwrap();
    thread::sleep(timeout);
    assert_eq!(remote.manifest(&root, &all()).unwrap(), entries);
}

#[test]
fn slow_server_keeps_client_alive() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path().join("srv");
    // Sparse: it takes long to read and no space.
    fs::File::create(root.join("long")).unwrap().set_len(24 << 30).unwrap();
    let options = Options {
        timeout: Duration::from_secs(3),
        ..master.options(&client)
    };
    let mut remote = connect(SERVER, &options).unwrap();
    let start = Instant::now();
    let reader = thread::spawn(move || remote.manifest(&root, &all()).map(|entries| entries.len()));
    thread::sleep(Duration::from_secs(5));
    if reader.is_finished() {
        assert!(reader.join().unwrap().is_ok());
        return eprintln!("the file was read in {:?}", start.elapsed());
    }
    // Truncated, so that the server reaches the end of the file soon.
    fs::File::options()
        .write(true)
        .open(master.host.root.path().join("srv/long"))
        .unwrap()
        .set_len(1)
        .unwrap();
    assert!(reader.join().unwrap().is_ok());
}

#[test]
fn cfrun_request_starts_permitted_agent() {
    let policy =
        "control:\n cfrunCommand = ( $ROOT/bin/agent )\n AllowUsers = ( USERS )\nadmit:\n $ROOT/bin/agent HOSTS\n";
    let agent = "#!/bin/sh\necho \"ran: $*\"\necho\necho done >&2\nexit 3\n";
    let me = support::user().name;
    for (users, hosts, why) in [
        (support::OTHER_USER, "127.0.0.2", "is not in AllowUsers"),
        (me.as_str(), "127.0.0.3", "does not list this host"),
        (me.as_str(), "127.0.0.2", ""),
    ] {
        let (server, client) = (Host::new(SERVER), Host::new("127.0.0.2"));
        let program = server.write("bin/agent", agent);
        support::write_program(&program, agent);
        server.meets(&client);
        let master = Master::start(server, &policy.replace("USERS", users).replace("HOSTS", hosts));
        let mut remote = master.connect(&client).unwrap();
        let mut lines = Vec::new();
        let args = ["-D", "x y", "-K", "--file", "/tmp/evil"].map(Into::into);
        let result = remote.exec(&args, &[], &mut |line| lines.push(line.to_string()));
        if why.is_empty() {
            assert_eq!(result.unwrap(), 3);
            let command = format!("{} --no-splay --inform -D x y", program.display());
            assert_eq!(lines[0], format!("cfservd Executing {command}"));
            assert_eq!(lines[1..], ["ran: --no-splay --inform -D x y", "done"]);
            lines.clear();
            let classes = ["nosuchclass".into()];
            assert_eq!(
                remote.exec(&[], &classes, &mut |l| lines.push(l.to_string())).unwrap(),
                0
            );
            assert!(
                lines[0].ends_with("(127.0.0.2), nothing relevant to do here..."),
                "{lines:?}"
            );
            assert_eq!(lines.len(), 1);
        } else {
            assert_eq!(
                refused(result),
                "127.0.0.1: this host and user are not allowed to start the agent here"
            );
            master.says(why);
            assert!(lines.is_empty());
        }
    }
}

#[test]
fn broken_policy_keeps_the_old_one() {
    let (master, client) = pair(POLICY);
    let root = master.host.root.path().join("srv");
    let look = || master.connect(&client).unwrap().manifest(&root, &all());
    assert!(look().is_ok());
    write_policy(
        &master.host,
        "admit:\n   $ROOT/srv *\ndeny:\n   $ROOT/srv/secret $(nosuch)\n",
    );
    master.says("cfservd.conf:4:");
    master.says("the policy has errors: keeping the one loaded on ");
    assert!(look().is_ok());
    write_policy(&master.host, "admit:\n   $ROOT/srv 127.0.0.5\n");
    master.signal(Signal::SIGHUP);
    master.says("reloaded the policy");
    refused(look());
    fs::remove_file(master.host.work("inputs/cfservd.conf")).unwrap();
    master.signal(Signal::SIGHUP);
    master.says("no longer exists: keeping the policy loaded on");
    refused(look());
}

#[test]
fn start_with_broken_policy_uses_last_good_one() {
    let (mut master, client) = pair(POLICY);
    let root = master.host.root.path().join("srv");
    assert!(master.connect(&client).unwrap().manifest(&root, &all()).is_ok());
    master.child.0.kill().unwrap();
    master.child.0.wait().unwrap();
    write_policy(&master.host, "deny:\n   $ROOT/srv $(nosuch)\n");
    let host = std::mem::replace(&mut master.host, Host::new("127.0.0.9"));
    let master = Master::boot(host);
    master.says("cfservd.conf:2:");
    master.says("the policy has errors: keeping the one loaded on ");
    assert!(master.connect(&client).unwrap().manifest(&root, &all()).is_ok());
    write_policy(&master.host, "admit:\n   $ROOT/srv 127.0.0.5\n");
    master.says("reloaded the policy");
    refused(master.connect(&client).unwrap().manifest(&root, &all()));
}

#[test]
fn new_client_refuses_all_until_its_policy_arrives() {
    let (server, client) = (Host::new(SERVER), Host::new("127.0.0.2"));
    server.meets(&client);
    server.write("srv/one", "one\n");
    server.write("var/opt/dsau/cfengine/inputs/update.conf", "");
    let master = Master::boot(server);
    let root = master.host.root.path().join("srv");
    refused(master.connect(&client).unwrap().manifest(&root, &all()));
    write_policy(&master.host, POLICY);
    master.says("reloaded the policy");
    assert!(master.connect(&client).unwrap().manifest(&root, &all()).is_ok());
}

#[test]
fn policy_errors_prevent_start() {
    let host = Host::new(SERVER);
    let run = |args: &[&str]| {
        let mut command = assert_cmd::Command::new(assert_cmd::cargo::cargo_bin!("cfservd"));
        command
            .env("DSAU_ROOT", host.root.path())
            .env_remove("CFINPUTS")
            .args(args);
        command.assert()
    };
    run(&["-p"])
        .code(3)
        .stderr(predicates::str::contains("policy file cfservd.conf does not exist"));
    write_policy(&host, "deny:\n   /srv 300.1.1.1\n");
    let place = predicates::str::contains("cfservd.conf:2:");
    run(&["-p"])
        .code(3)
        .stderr(predicates::prelude::PredicateBooleanExt::and(
            place,
            predicates::str::contains("'300.1.1.1'"),
        ));
    run(&["-F"]).code(3);
    // A mistake in a list that grants something is only a warning.
    write_policy(
        &host,
        "control:\n  TrustKeysFrom = ( ip-address/series )\nadmit:\n   /srv 300.1.1.1\n",
    );
    let file = host.work("inputs/cfservd.conf");
    let why = "expected a host name, a domain such as *.example.org, or an address range; it matches no host";
    run(&["-p"]).success().stderr(format!(
        "cfservd: {0}:2:21: TrustKeysFrom: invalid host 'ip-address/series': {why}\ncfservd: {0}:4:9: admit: invalid host '300.1.1.1': {why}\n",
        file.display()
    ));
    write_policy(&host, "admit:\n   /srv 10.1.\n");
    run(&["-p"]).success().stderr("");
    for end in ["priv", "pub"] {
        fs::remove_file(host.work(&format!("ppkeys/localhost.{end}"))).unwrap();
    }
    run(&["-F"])
        .code(4)
        .stderr("cfservd: No public/private key pair exists, create one with cfkey\n");
}

#[test]
fn second_server_on_host_is_refused() {
    let (mut master, _) = pair(POLICY);
    let pid = fs::read_to_string(master.host.work("cfservd.pid")).unwrap();
    assert_eq!(pid.trim(), master.child.0.id().to_string());
    let mode = fs::metadata(master.host.work("cfservd.pid"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600, "who can open it can lock it");
    assert_cmd::Command::new(assert_cmd::cargo::cargo_bin!("cfservd"))
        .env("DSAU_ROOT", master.host.root.path())
        .arg("-F")
        .assert()
        .code(1)
        .stderr(format!("cfservd: cfservd is already running: process {}\n", pid.trim()));
    master.signal(Signal::SIGTERM);
    assert!(master.child.0.wait().unwrap().success());
    master.says("Received signal 15 (SIGTERM) while doing [cfservd]");
    master.says("Logical start time ");
    assert!(!master.host.work("cfservd.pid").exists());
}

#[test]
fn garbage_before_tls_is_refused() {
    let (master, client) = pair(POLICY);
    for garbage in [
        &b"GET / HTTP/1.0\r\n\r\n"[..],
        &[0xff; 5000],
        b"CAUTH 10.0.0.1 x root 0",
    ] {
        let mut tcp = TcpStream::connect((SERVER, master.port)).unwrap();
        let _ = tcp.write_all(garbage);
        tcp.set_read_timeout(Some(PATIENCE)).unwrap();
        let _ = tcp.read_to_end(&mut Vec::new());
    }
    master.says("refused: no handshake");
    assert!(master.connect(&client).is_ok());
    assert!(!master.log().contains("panicked"));
}

#[test]
fn oversized_frame_ends_one_connection() {
    let (master, client) = pair(POLICY);
    let identity = dsau::tls::Identity::new(&client.store().load_local().unwrap()).unwrap();
    let mut remote = master.connect(&client).unwrap();
    // The server knows this key from 127.0.0.2 only, but reads the frame anyway.
    let tcp = TcpStream::connect((SERVER, master.port)).unwrap();
    let deadline = dsau::tls::Deadline::after(PATIENCE);
    let (mut stream, _) = identity.connect(tcp, Some(master.host.key()), deadline).unwrap();
    stream.write_all(&[0x7f, 0xff, 0xff, 0xff, 1, 0, 0, 0, 0]).unwrap();
    stream.flush().unwrap();
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    let text = String::from_utf8_lossy(&answer);
    assert!(text.contains("exceeds the limit"), "{text}");
    master.says("refused: protocol error: a frame of 2147483647 exceeds the limit of 65536");
    assert!(remote.manifest(&master.host.root.path().join("srv"), &all()).is_ok());
}

#[test]
fn connections_are_limited_by_address_and_number() {
    let (master, client) = pair(
        "control:\n AllowConnectionsFrom = ( 127.0.0.2 127.0.0.3 127.0.0.5 )\n DenyConnectionsFrom = ( 127.0.0.3 )\n \
         MaxConnections = ( 1 )\nadmit:\n $ROOT/srv *\n",
    );
    let said = |address: &str| {
        let host = Host::new(address);
        master.host.meets(&host);
        master.connect(&host).map(|_| ()).unwrap_err().to_string()
    };
    assert!(said("127.0.0.3").contains("refuses connections from this address"));
    assert!(said("127.0.0.4").contains("refuses connections from this address"));
    master.says("127.0.0.3: refused: Denying connection from non-authorized IP (DenyConnectionsFrom)");
    master.says("127.0.0.4: refused: Denying connection from non-authorized IP (AllowConnectionsFrom)");
    // The refused connections may still be closing.
    let start = Instant::now();
    let _held = loop {
        match master.connect(&client) {
            Ok(remote) => break remote,
            Err(error) => assert!(start.elapsed() < PATIENCE, "{error}"),
        }
    };
    assert!(said("127.0.0.5").contains("Server is currently too busy -- increase MaxConnections or Splaytime?"));
    master.says("127.0.0.5: refused: Server is currently too busy");
}

#[test]
fn one_connection_per_address_unless_allowed() {
    let (master, client) = pair("admit:\n $ROOT/srv *\n");
    let held = master.connect(&client).unwrap();
    let error = master.connect(&client).map(|_| ()).unwrap_err();
    assert!(matches!(error, SourceError::Refused(_)), "{error}");
    master.says("Denying repeated connection (AllowMultipleConnectionsFrom)");
    // A new connection after the first one has ended is allowed.
    drop(held);
    assert!(master.connect(&client).is_ok());
}

#[test]
fn trusting_a_known_key_writes_nothing() {
    let host = Host::new(SERVER);
    let trust = || host.store().trust("root", host.address, &host.key()).unwrap();
    trust();

    let directory = fs::File::open(host.paths().ppkeys()).unwrap();
    directory.set_modified(std::time::UNIX_EPOCH).unwrap();
    trust();
    assert_eq!(directory.metadata().unwrap().modified().unwrap(), std::time::UNIX_EPOCH);
}

#[test]
fn server_that_refuses_is_alive() {
    for control in ["", "MaxConnections = ( 1 )"] {
        let (master, client) = pair(&format!("control: {control}\nadmit:\n $ROOT/srv *\n"));
        let _held = master.connect(&client).unwrap();
        ping(SERVER, &master.options(&client)).unwrap();
    }

    let (mut master, client) = pair("control: DenyConnectionsFrom = ( 127.0.0.2 )\n");
    ping(SERVER, &master.options(&client)).unwrap();

    let stranger = Host::new("127.0.0.3");
    let server = SERVER.parse().unwrap();
    stranger.store().trust("root", server, &master.host.key()).unwrap();
    assert!(master.connect(&stranger).is_err());
    ping(SERVER, &master.options(&stranger)).unwrap();

    master.kill();
    assert!(ping(SERVER, &master.options(&client)).is_err());
}

#[test]
fn only_the_own_monitor_connects_beside_a_push() {
    let (master, client) = pair("admit:\n $ROOT/srv *\n");
    let own = &master.host;
    for user in ["root", &support::user().name] {
        own.store().trust(user, own.address, &own.key()).unwrap();
    }

    for (host, is_admitted) in [(own, true), (&client, false)] {
        let _push = master.connect(host).unwrap();
        let options = Options {
            program: dsau::wire::MONITOR.into(),
            ..master.options(host)
        };
        assert_eq!(connect(SERVER, &options).is_ok(), is_admitted);
    }
}

/// A proxy that delays all data. It counts round trips: how often the client sends again after an answer.
struct Wire {
    port: u16,
    turns: Arc<AtomicU32>,
}

impl Wire {
    fn new(to: u16) -> Wire {
        const DELAY: Duration = Duration::from_millis(20);
        let listener = TcpListener::bind((SERVER, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let turns = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&turns);
        let one_way =
            |mut from: TcpStream, mut to: TcpStream, sent: Box<dyn Fn() + Send>, came: Box<dyn Fn() + Send>| {
                let (sender, receiver) = std::sync::mpsc::channel::<(Instant, Vec<u8>)>();
                thread::spawn(move || {
                    let mut buffer = vec![0; 256 * 1024];
                    while let Ok(count @ 1..) = from.read(&mut buffer) {
                        sent();
                        let _ = sender.send((Instant::now() + DELAY, buffer[..count].to_vec()));
                    }
                });
                thread::spawn(move || {
                    for (due, bytes) in receiver {
                        thread::sleep(due.saturating_duration_since(Instant::now()));
                        came();
                        if to.write_all(&bytes).is_err() {
                            return;
                        }
                    }
                    let _ = to.shutdown(std::net::Shutdown::Write);
                });
            };
        thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                let far = TcpStream::connect((SERVER, to)).unwrap();
                for tcp in [&near, &far] {
                    tcp.set_nodelay(true).unwrap();
                }
                let (answered, turns) = (Arc::new(AtomicBool::new(true)), Arc::clone(&counter));
                let heard = Arc::clone(&answered);
                let speaks = move || {
                    if answered.swap(false, Ordering::Relaxed) {
                        turns.fetch_add(1, Ordering::Relaxed);
                    }
                };
                let hears = move || heard.store(true, Ordering::Relaxed);
                one_way(
                    near.try_clone().unwrap(),
                    far.try_clone().unwrap(),
                    Box::new(speaks),
                    Box::new(|| {}),
                );
                one_way(far, near, Box::new(|| {}), Box::new(hears));
            }
        });
        Wire { port, turns }
    }

    /// Round trips since the last call.
    fn turns(&self) -> u32 {
        self.turns.swap(0, Ordering::Relaxed)
    }
}

#[test]
fn sync_needs_few_round_trips() {
    let (master, client) = pair("control:\n DynamicAddresses = ( 127. )\nadmit:\n $ROOT/srv *\n");
    for i in 0..2000 {
        master.host.write(&format!("srv/many/file{i:05}"), &"x".repeat(1000));
    }
    let root = master.host.root.path().join("srv/many");
    let wire = Wire::new(master.port);
    let options = Options {
        port: wire.port,
        bind: None,
        ..master.options(&client)
    };
    let mut remote = connect(SERVER, &options).unwrap();
    let entries = remote.manifest(&root, &all()).unwrap();
    let got = fetch(&mut remote, &root, &files(&entries));
    assert!(got.iter().all(|(_, content)| content.is_ok()) && got.len() == 2000);
    let turns = wire.turns();
    // Handshake 2, HELLO 1, manifest 1, and a few for two megabytes with a window of three WANT frames.
    assert!((4..25).contains(&turns), "{turns} turns");
    let Listing::Entries(_, digest) = remote.list(&root, &all(), None).unwrap() else {
        panic!()
    };
    assert_eq!(remote.list(&root, &all(), Some(digest)).unwrap(), Listing::Unchanged);
    let turns = wire.turns();
    assert!((2..6).contains(&turns), "{turns} turns for two manifests");
}

#[test]
fn daemon_detaches_when_ready_and_notifies_systemd() {
    let host = Host::new(SERVER);
    write_policy(&host, "admit:\n   /srv 10.1.\n");
    let socket = host.root.path().join("notify");
    let manager = std::os::unix::net::UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let port = free_port(host.address);
    assert_cmd::Command::new(assert_cmd::cargo::cargo_bin!("cfservd"))
        .args(["--port", &port.to_string()])
        .env("DSAU_ROOT", host.root.path())
        .env("NOTIFY_SOCKET", &socket)
        .env_remove("CFINPUTS")
        .timeout(PATIENCE)
        .assert()
        .success();
    let mut heard = [0; 64];
    let mut hear = || {
        let count = manager.recv(&mut heard).unwrap();
        String::from_utf8_lossy(&heard[..count]).into_owned()
    };
    assert!(hear().contains("READY=1"));
    let pid = fs::read_to_string(host.work("cfservd.pid")).unwrap().trim().to_string();
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap();
    assert_eq!(name.trim(), "cfservd");
    assert!(TcpStream::connect((SERVER, port)).is_ok());
    support::kill(&pid, Signal::SIGTERM).unwrap();
    assert!(hear().contains("STOPPING=1"));
    support::wait_for("the end of cfservd", || {
        !Path::new(&format!("/proc/{pid}/comm")).exists()
    });
    assert!(!host.work("cfservd.pid").exists());
}

#[test]
fn descriptor_limit_is_raised_or_warned_about() {
    let start = |limit: &str, most: &str| {
        let mut through = Command::new("sh");
        through.args(["-c", &format!("ulimit {limit}; exec \"$@\""), "sh"]);
        let policy = format!("control:\n MaxConnections = ( {most} )\nadmit:\n   /srv 10.1.\n");
        let master = Master::start_by(Host::new(SERVER), &policy, through, &[]);
        let limits = fs::read_to_string(format!("/proc/{}/limits", master.pid())).unwrap();
        let line = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
        let soft: u64 = line.split_whitespace().nth(3).unwrap().parse().unwrap();
        (master, soft)
    };
    let (_, hard) = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).unwrap();
    let (master, soft) = start("-S -n 512", "150");
    assert!(soft >= hard.min(8192), "{soft} of {hard}");
    assert!(!master.log().contains("open file limit ("), "{}", master.log());
    let (master, soft) = start("-n 512", "150");
    assert_eq!(soft, 512);
    let told = "the open file limit (512) allows about 106 concurrent clients, but MaxConnections is 150";
    assert!(master.log().contains(told), "{}", master.log());
    // A new policy may need more descriptors.
    let (master, _) = start("-n 512", "50");
    assert!(!master.log().contains("open file limit ("), "{}", master.log());
    write_policy(
        &master.host,
        "control:\n MaxConnections = ( 150 )\nadmit:\n   /srv 10.1.\n",
    );
    master.signal(Signal::SIGHUP);
    master.says(told);
}
