//! Who may read what.

use std::net::TcpStream;

use predicates::prelude::PredicateBooleanExt;

use super::*;
use dsau::keys::KeyStore;
use dsau::tls::{Deadline, Identity};
use dsau::wire::{self, ByteRange, FileRequest, Hello, Reply, Request, RunningPolicy};

const SECRET: &str = "TOPSECRET";

/// Sends requests as a client with this version of dsau; returns all replies up to the end of the connection.
pub(super) fn replies(site: &Site, from: &Host, version: &str, requests: &[Request]) -> Vec<Reply> {
    use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrStorage, bind, connect, socket};
    use std::io::Write;
    use std::os::fd::AsRawFd;
    let fd = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).unwrap();
    let address = |ip, port| SockaddrStorage::from(std::net::SocketAddr::new(ip, port));
    bind(fd.as_raw_fd(), &address(from.address, 0)).unwrap();
    connect(fd.as_raw_fd(), &address(site.server.host.address, site.server.port)).unwrap();
    let identity = Identity::new(&KeyStore::load_local(&from.store()).unwrap()).unwrap();
    let deadline = Deadline::after(support::PATIENCE);
    let (mut stream, _) = identity.connect(TcpStream::from(fd), None, deadline).unwrap();
    let hello = Request::Hello(Hello {
        versions: wire::VERSIONS,
        features: wire::REPORTS,
        time: jiff::Timestamp::now().as_second(),
        // As the fixture's clients do: a secret is served only to the user who owns it.
        user: support::user().name.into(),
        program: format!("dsau {version}").into(),
    });
    // A second greeting makes the server close the connection.
    let mut bytes = Vec::new();
    for request in [&hello].into_iter().chain(requests).chain([&hello]) {
        request.encode(1, &mut bytes).unwrap();
    }
    stream.write_all(&bytes).and_then(|()| stream.flush()).unwrap();
    let mut replies = Vec::new();
    while let Ok(Some((header, payload))) = wire::read_frame(&mut stream, wire::MAX_REPLY) {
        replies.push(Reply::decode(header, payload).unwrap());
    }
    replies
}

fn bytes(path: &std::path::Path) -> bstr::BString {
    path.to_str().unwrap().into()
}

/// Asks for a file with every request of the protocol, from every directory above it, after claiming to be the first client.
/// Returns how many replies disclose its content or digest.
fn disclosures(site: &Site, from: &Host, path: &std::path::Path, entry: &Entry) -> usize {
    let claim = br#"{"host":"127.0.0.2","classes":["web"]}"#;
    let mut requests = vec![
        Request::Report(claim[..].into()),
        Request::Policy(RunningPolicy::default()),
    ];
    for top in path
        .ancestors()
        .take_while(|top| top.starts_with(site.server.host.root.path()))
    {
        let file = FileRequest {
            path: bytes(path.strip_prefix(top).unwrap()),
            size: entry.size,
            mtime: entry.mtime,
            digest: None,
        };
        let (root, ranges) = (bytes(top), vec![ByteRange { at: 0, len: entry.size }]);
        requests.extend([
            Request::Manifest {
                root: root.clone(),
                known: None,
                select: all(),
            },
            Request::Fetch { root: root.clone() },
            Request::Want {
                last: true,
                files: vec![file.clone()],
            },
            Request::Cut {
                root: root.clone(),
                file: file.clone(),
            },
            Request::Ranges { root, file, ranges },
        ]);
    }
    let discloses = |reply: &Reply| match reply {
        Reply::Data(_) | Reply::Chunks(_) => true,
        Reply::Entries(entries) => entries.iter().any(|other| other.digest == entry.digest),
        _ => false,
    };
    let replies = replies(site, from, dsau::version::VERSION, &requests);
    assert!(replies.len() >= requests.len() - 2, "{replies:?}");
    replies.iter().filter(|reply| discloses(reply)).count()
}

#[test]
fn no_request_gives_the_files_of_another_host() {
    let site = Site::live(2, "");
    let (member, other, stranger) = (&site.clients[0].host, &site.clients[1].host, Host::new("127.0.0.9"));
    site.server.host.meets(&stranger);
    let own = ["master_files/127.0.0.2/etc/key", "master_files/web/etc/key"];
    own.iter().for_each(|path| site.write(path, SECRET));
    symlink("../web/etc", site.path("master_files/all/relative")).unwrap();
    symlink(site.path("master_files/web"), site.path("master_files/all/absolute")).unwrap();
    let alias = site.server.host.root.path().join("alias");
    symlink(site.path("master_files"), &alias).unwrap();
    staging::enable(&site.master()).unwrap();
    let linked = ["master_files/all/relative/key", "master_files/all/absolute/etc/key"];
    let paths = own.iter().chain(&linked).map(|path| site.path(path));
    for path in paths.chain([alias.join("web/etc/key")]) {
        let entry = site.connect(0).manifest(&path, &all()).unwrap().remove(0);
        assert!(disclosures(&site, member, &path, &entry) > 0, "{path:?}");
        assert_eq!(disclosures(&site, other, &path, &entry), 0, "{path:?}");
        assert_eq!(disclosures(&site, &stranger, &path, &entry), 0, "{path:?}");
    }
    let contents = site.master().records().join("pushes/contents");
    assert!(matches!(
        site.connect(1).manifest(&contents, &all()),
        Err(SourceError::Refused(_))
    ));
    // A hidden directory does not look empty, which purge=true would copy.
    let mut remote = site.connect(1);
    remote.manifest(&site.path("master_files"), &all()).unwrap();
    let unread: Vec<String> = remote.unread().iter().map(|(path, _)| path.to_string()).collect();
    assert_eq!(unread, ["127.0.0.2", "web"]);
}

#[test]
fn directory_stays_private_when_its_owner_is_removed() {
    let site = Site::staged(2);
    let paths = ["master_files/127.0.0.2/key", "master_files/web/key"];
    paths.iter().for_each(|path| site.write(path, SECRET));
    site.cfrun(&[]).success();
    assert_eq!(site.get(0, paths[0]).unwrap(), SECRET);
    site.write("inputs/cfagent.conf", "control: actionsequence = ( copy )");
    site.write("inputs/cfrun.hosts", &format!("127.0.0.3:{}\n", site.clients[1].port));
    site.cfrun(&[]).success();
    for _ in 0..2 {
        for (client, path) in [0, 1].into_iter().flat_map(|client| paths.map(|path| (client, path))) {
            assert!(matches!(site.get(client, path), Err(SourceError::Refused(_))), "{path}");
        }
        staging::disable(&site.master()).unwrap();
        staging::enable(&site.master()).unwrap();
    }
}

#[test]
fn push_names_the_key_of_a_deleted_line() {
    for site in [Site::staged(2), Site::live(2, "")] {
        site.cfrun(&[]).success();
        unlist_from(&site, "127.0.0.3");
        site.cfrun(&[])
            .success()
            .stderr(contains("csync_wizard --remove 127.0.0.3"));
        let again = site.cfrun(&[]).success();
        assert!(!String::from_utf8_lossy(&again.get_output().stderr).contains("--remove"));
    }
}

#[test]
fn push_warns_when_a_private_file_is_exposed() {
    let site = Site::staged(1);
    for (dir, text) in [("web", SECRET), ("etc", "e"), ("debian", "d"), ("crond", "c")] {
        site.write(&format!("master_files/{dir}/key"), text);
        site.chmod(&format!("master_files/{dir}/key"), 0o600);
    }
    let warnings = || {
        let stderr =
            String::from_utf8(site.cfrun(&["--allow-readable"]).success().get_output().stderr.clone()).unwrap();
        let lines = stderr
            .lines()
            .filter_map(|line| line.strip_prefix("cfrun: warning: master_files/"));
        lines
            .map(|line| line.split(' ').take(4).collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>()
    };
    let lasting = ["crond/key is private, but", "debian/key is private, but"];
    assert_eq!(warnings(), lasting);
    let history = site.cfrun(&["--history", "2"]).success().stdout(contains("web/key"));
    assert!(!String::from_utf8_lossy(&history.get_output().stdout).contains(SECRET));
    site.cfrun(&["--history", "2", "--show-private"])
        .stdout(contains(SECRET));
    site.chmod("master_files/etc/key", 0o644);
    fs::rename(site.path("master_files/web/key"), site.path("master_files/all/key")).unwrap();
    assert_eq!(
        warnings(),
        [
            "etc/key was private and",
            "all/key has the same",
            lasting[0],
            lasting[1]
        ]
    );
}

#[test]
fn deleted_private_file_is_remembered_until_consent() {
    let (site, key) = (Site::staged(1), "master_files/all/etc/key");
    site.write("master_files/all/etc/motd", "hello");
    site.write(key, SECRET);
    site.chmod(key, 0o600);
    site.cfrun(&[]).success();
    fs::remove_file(site.path(key)).unwrap();
    site.cfrun(&[]).success();
    site.write(key, "edited");
    site.cfrun(&[]).code(1).stderr(contains("--allow-readable"));
    assert!(site.connect(0).manifest(&site.path(key), &all()).is_err());
    site.cfrun(&["--allow-readable"]).success();
    site.cfrun(&[]).success();
}

#[test]
fn lost_mode_is_noticed_wherever_the_file_is() {
    for key in ["token", "master_files/web/etc/key"] {
        let site = Site::staged(1);
        site.write("master_files/web/etc/motd", "hello");
        site.chmod("master_files/web", 0o700);
        site.write(key, SECRET);
        site.chmod(key, 0o600);
        site.cfrun(&[]).success();
        site.chmod(key, 0o644);
        site.cfrun(&[]).code(1).stderr(contains(key));
    }
}

#[test]
fn plain_file_does_not_replace_a_secret_unasked() {
    testkit::needs!("age");
    let (site, path) = (Site::staged(1), "master_files/all/key.age");
    master::secrets::enable(&site.master()).unwrap();
    site.write(path, "");
    let mut age = Command::new("age");
    age.current_dir(site.path("")).args(["-R", "recipients", "-o", path]);
    age.write_stdin(SECRET).assert().success();
    site.cfrun(&[]).success();
    fs::remove_file(site.path(path)).unwrap();
    site.write("master_files/all/key", "renewed");
    site.cfrun(&[]).code(1).stderr(contains("--allow-readable"));
}

#[test]
fn lost_mode_needs_a_rule_or_consent() {
    let (site, key) = (Site::staged(1), "master_files/all/etc/key");
    site.write(key, SECRET);
    site.chmod(key, 0o640);
    site.cfrun(&[]).success();
    site.chmod(key, 0o644);
    site.cfrun(&[]).code(1).stderr(contains("--allow-readable"));
    assert_eq!(
        site.connect(0).manifest(&site.path(key), &all()).unwrap()[0].mode,
        0o640
    );
    fs::rename(site.path(key), site.path("master_files/all/etc/renamed")).unwrap();
    site.write("master_files/all/etc/renamed", "edited");
    site.cfrun(&[]).code(1).stderr(contains("etc/renamed"));
    fs::rename(site.path("master_files/all/etc/renamed"), site.path(key)).unwrap();
    let copy = "control: actionsequence = ( copy files )\ncopy: /m/master_files dest=/ classdirs=true server=m";
    site.write(
        "inputs/cfagent.conf",
        &format!("{copy}\nfiles: /etc/key mode=640 action=fixplain"),
    );
    site.cfrun(&[]).success().stderr(contains("users of this master"));
    site.cfrun(&[]).success().stderr(contains("users of this master").not());
    site.write("inputs/cfagent.conf", copy);
    site.cfrun(&[]).code(1).stderr(contains("--allow-readable"));
}

#[test]
fn file_does_not_leave_its_rule_by_a_rename_unasked() {
    let (site, key) = (Site::staged(1), "master_files/all/etc/key");
    let copy = "control: actionsequence = ( copy files )\ncopy: /m/master_files dest=/ classdirs=true server=m";
    let rule = |path: &str| format!("{copy}\nfiles: dsau_values:: {path} mode=600 action=fixplain");
    site.write(key, SECRET);
    site.write("inputs/cfagent.conf", &rule("/etc/key"));
    site.cfrun(&[]).success();
    fs::rename(site.path(key), site.path("master_files/all/etc/renamed")).unwrap();
    site.cfrun(&[]).code(1).stderr(contains("etc/renamed"));
    site.write("inputs/cfagent.conf", &rule("/etc/renamed"));
    site.cfrun(&[]).success();
}

#[test]
fn private_file_that_is_edited_and_moved_to_all_is_reported() {
    let site = Site::staged(1);
    site.write("master_files/web/key", SECRET);
    site.chmod("master_files/web/key", 0o600);
    site.cfrun(&[]).success();
    fs::rename(site.path("master_files/web/key"), site.path("master_files/all/key")).unwrap();
    fs::write(site.path("master_files/all/key"), "edited").unwrap();
    site.cfrun(&[]).success().stderr(contains("all/key takes the place of"));
}

#[test]
fn values_of_a_former_group_are_reported() {
    let site = Site::staged(1);
    site.write("values/web.toml", "port = 80");
    site.cfrun(&[]).success().stderr(contains("web.toml belongs").not());
    site.write("inputs/cfagent.conf", "control: actionsequence = ( copy )");
    site.cfrun(&[])
        .success()
        .stderr(contains("values/web.toml belongs to no current"));
}

#[test]
fn copy_of_values_is_served_to_nobody() {
    let site = Site::staged(2);
    let paths = ["values/web.bak", "values/.web.toml.kate-swp"];
    paths.iter().for_each(|path| site.write(path, SECRET));
    site.cfrun(&[]).success();
    assert!(paths.iter().all(|path| site.get(1, path).is_err()));
}

#[test]
fn values_and_secrets_reach_only_their_class() {
    testkit::needs!("age");
    let site = Site::staged(2);
    let stranger = Host::new("127.0.0.9");
    site.server.host.meets(&stranger);
    master::secrets::enable(&site.master()).unwrap();
    site.write("values/web.toml", "port = 80");
    for path in ["values/web/password.age", "master_files/all/key.age"] {
        site.write(path, "");
        let mut age = Command::new("age");
        age.current_dir(site.path("")).args(["-R", "recipients", "-o", path]);
        age.write_stdin(format!("{SECRET} {path}")).assert().success();
    }
    site.cfrun(&[]).success();
    for (path, readers) in [
        ("values/web.toml", 1),
        ("values/web/password", 1),
        ("master_files/all/key", 2),
    ] {
        let path = site.path(path);
        let entry = site.connect(0).manifest(&path, &all()).unwrap().remove(0);
        for (at, host) in [&site.clients[0].host, &site.clients[1].host, &stranger]
            .into_iter()
            .enumerate()
        {
            assert_eq!(
                disclosures(&site, host, &path, &entry) > 0,
                at < readers,
                "{path:?} {at}"
            );
        }
    }
    assert_eq!(
        site.get(0, "values/web/password").unwrap(),
        format!("{SECRET} values/web/password.age")
    );
    let mut search = Command::new("grep");
    search
        .args(["-rqs", SECRET])
        .arg(site.server.host.root.path())
        .assert()
        .failure();
}

#[test]
fn work_files_are_served_only_by_an_unchanged_old_master() {
    let names = [".git/HEAD", ".motd.swp", "#motd#", "motd~"];
    for (settings, is_staged, served) in [("", false, 7), ("ExcludeWorkFiles = ( on )", false, 2), ("", true, 2)] {
        let site = Site::live(1, settings);
        names
            .iter()
            .for_each(|name| site.write(&format!("master_files/all/{name}"), "x"));
        if is_staged {
            staging::enable(&site.master()).unwrap();
        }
        assert_eq!(
            site.connect(0)
                .manifest(&site.path("master_files/all"), &all())
                .unwrap()
                .len(),
            served
        );
        for name in names {
            assert_eq!(
                site.get(0, &format!("master_files/all/{name}")).is_ok(),
                served == 7,
                "{name}"
            );
        }
    }
}

#[test]
fn deny_rules_apply_to_revisions() {
    let site = Site::live(
        1,
        "deny:\n $ROOT/var/opt/dsau/cfengine_master/master_files/all/secret 127.0.0.2",
    );
    site.write("master_files/all/secret/key", SECRET);
    symlink("secret", site.path("master_files/all/link")).unwrap();
    staging::enable(&site.master()).unwrap();
    fs::remove_dir_all(site.path("master_files/all")).unwrap();
    for path in ["secret/key", "link/key", "secret/none"] {
        assert!(
            matches!(
                site.get(0, &format!("master_files/all/{path}")),
                Err(SourceError::Refused(_))
            ),
            "{path}"
        );
    }
    let entries = site
        .connect(0)
        .manifest(&site.path("master_files/all"), &all())
        .unwrap();
    assert_eq!(
        entries.iter().map(|entry| &entry.path).collect::<Vec<_>>(),
        ["", "link", "motd"]
    );
}

#[test]
fn doubtful_directory_is_not_published() {
    let site = Site::live(1, "");
    let secret = |path: &str| {
        site.write(path, SECRET);
        site.chmod(path, 0o600);
    };
    secret("master_files/db/etc/key");
    assert!(staging::enable(&site.master()).is_err());
    assert!(!staging::is_enabled(&site.master()));
    site.write("inputs/cfagent.conf", "control: PublicDirectories = ( db:other )");
    staging::enable(&site.master()).unwrap();
    assert_eq!(site.get(0, "master_files/db/etc/key").unwrap(), SECRET);

    let key = "master_files/mail/etc/key";
    secret(key);
    for args in [&[][..], &["--preview"], &["--batch", "1"], &["--no-check"]] {
        site.cfrun(args).code(1).stderr(contains(key));
    }
    assert!(site.get(0, key).is_err() && site.calls(0).is_empty());
    site.write("inputs/cfagent.conf", "control: PublicDirectories = ( db:mail )");
    site.cfrun(&[]).success();
    assert_eq!(site.get(0, key).unwrap(), SECRET);
}

#[test]
fn listing_of_directories_agrees_with_the_server() {
    let site = Site::staged(2);
    for name in ["all", "web", "ipv4_127_0_0_3", "debian"] {
        site.write(&format!("master_files/{name}/key"), SECRET);
    }
    let mut cfshow = Command::new(assert_cmd::cargo::cargo_bin!("cfshow"));
    cfshow
        .env("DSAU_ROOT", site.server.host.root.path())
        .args(["--directories", "--json"]);
    let listing = String::from_utf8(cfshow.assert().success().get_output().stdout.clone()).unwrap();
    site.cfrun(&[]).success();
    let mut refused = 0;
    for line in listing.lines() {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        let path = format!("master_files/{}/key", line["directory"].as_str().unwrap());
        for (client, name) in ["127.0.0.2", "127.0.0.3"].into_iter().enumerate() {
            let is_listed = line["hosts"]
                .as_array()
                .is_none_or(|hosts| hosts.contains(&name.into()));
            assert_eq!(site.get(client, &path).is_ok(), is_listed, "{line}");
            refused += usize::from(!is_listed);
        }
    }
    assert_eq!((listing.lines().count(), refused), (4, 2));
}
