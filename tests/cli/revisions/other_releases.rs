//! Machines of different releases. `tests/scenarios/site-upgrade` has the real programs of the last one.

use std::net::TcpListener;
use std::sync::mpsc;

use predicates::prelude::PredicateBooleanExt;

use super::*;
use dsau::master::fleet::RunReport;
use dsau::tls::{Deadline, Identity};
use dsau::version::{Release, VERSION};
use dsau::wire::{self, Code, Reply, Request};

/// Replaces a cfservd by one of this version that only answers greetings. Returns the other requests that it gets.
fn replace_server(server: &mut Master, version: &'static str) -> mpsc::Receiver<Request> {
    server.kill();
    let listener = TcpListener::bind((server.host.address, server.port)).unwrap();
    let identity = Identity::new(&server.host.store().load_local().unwrap()).unwrap();
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for tcp in listener.incoming() {
            let Ok((mut stream, _)) = identity.accept(tcp.unwrap(), Deadline::after(support::PATIENCE)) else {
                return;
            };
            while let Ok(Some((header, payload))) = wire::read_frame(&mut stream, wire::MAX_REQUEST) {
                match Request::decode(header, &payload).unwrap() {
                    Request::Hello(hello) => {
                        let welcome = Reply::Welcome {
                            version: 1,
                            features: hello.features & wire::REPORTS,
                            time: hello.time,
                            program: format!("cfservd {version}").into(),
                        };
                        welcome.encode(0, stream.buffer()).unwrap();
                    }
                    request => sender.send(request).unwrap(),
                }
            }
        }
    });
    requests
}

fn overview(site: &Site) -> Assert {
    let mut cfshow = Command::new(assert_cmd::cargo::cargo_bin!("cfshow"));
    cfshow.env("DSAU_ROOT", site.server.host.root.path());
    cfshow.arg("--fleet").assert()
}

#[test]
fn other_release_gets_no_file_but_may_report() {
    let patch = format!("{}.99", Release::ours());
    for site in [Site::staged(1), Site::live(1, "")] {
        for (version, remedy) in [
            ("0.8.0", Some("run 'csync_wizard --upgrade'")),
            ("9.0.0", Some("upgrade the master")),
            (&patch, None),
        ] {
            let report = RunReport {
                version: version.into(),
                ..RunReport::default()
            };
            let manifest = Request::Manifest {
                root: site.path(MOTD).to_str().unwrap().into(),
                known: None,
                select: all(),
            };
            let requests = [manifest, Request::Report(report.encode().into())];
            let replies = private::replies(&site, &site.clients[0].host, version, &requests);
            let shown = overview(&site).stdout(contains(format!("dsau {version}: 127.0.0.2\n")));
            if let Some(remedy) = remedy {
                let [Reply::Welcome { .. }, Reply::Error { code: Code::Failed, .. }, _] = replies[..] else {
                    panic!("{version}: {replies:?}");
                };
                shown.stdout(contains("1 outdated 127.0.0.2\n").and(contains(remedy)));
            } else {
                assert!(matches!(replies[2], Reply::Entries(_)), "{replies:?}");
                shown.stdout(contains("outdated").not());
            }
        }
    }
}

#[test]
fn push_names_an_outdated_host_and_fails() {
    let mut site = Site::staged(2);
    let requests = replace_server(&mut site.clients[0], "0.8.0");
    let message =
        format!("127.0.0.2: dsau 0.8.0 does not work with the master's {VERSION}; run 'csync_wizard --upgrade'");
    for args in [
        &[][..],
        &["--batch", "1"],
        &["--preview"],
        &["--no-freeze"],
        &["--rollback"],
    ] {
        let calls = site.calls(1).len();
        site.write(MOTD, &args.concat());
        site.cfrun(args)
            .code(1)
            .stderr(contains(&message).and(contains("next run").not()));
        assert!(site.calls(1).len() > calls, "{args:?}");
    }
    site.cfrun(&["--json"])
        .code(1)
        .stdout(contains(r#""outcome":"outdated""#));
    assert_eq!(requests.try_recv().ok(), None);
}

#[test]
fn agent_keeps_its_policy_beside_an_older_master() {
    let Some((_turn, mut site)) = agents::site() else {
        return;
    };
    let policy = fs::read_to_string(site.path("inputs/cfagent.conf")).unwrap();
    let policy = format!("{policy} \"/bin/touch $(root)/repaired\"\n");
    site.write("inputs/cfagent.conf", &policy);
    site.cfrun(&["--exit-status"]).success();
    let root = site.clients[0].host.root.path().to_path_buf();
    fs::remove_file(root.join("repaired")).unwrap();

    let requests = replace_server(&mut site.server, "0.8.0");
    let run = Command::new(assert_cmd::cargo::cargo_bin!("cfagent"))
        .args(["--no-splay", "--force-net-copy"])
        .env("DSAU_ROOT", &root)
        .env("ADDRESS", "127.0.0.2")
        .output();
    let first = requests.recv_timeout(support::PATIENCE);
    // A connection without a handshake ends the server, whose port the next test needs.
    drop(std::net::TcpStream::connect((SERVER, site.server.port)));
    let rest = Vec::from_iter(requests);

    let run = run.unwrap();
    let output = String::from_utf8([run.stdout, run.stderr].concat()).unwrap();
    assert!(
        output.contains(&format!("runs dsau 0.8.0, and this machine {VERSION}")),
        "{output}"
    );
    assert!(root.join("repaired").exists());
    assert_eq!(fs::read_to_string(root.join("copy/motd")).unwrap(), "one");
    let (Ok(Request::Report(report)), []) = (&first, &rest[..]) else {
        panic!("{first:?} {rest:?}");
    };
    assert_eq!(RunReport::decode(report).unwrap().version, VERSION);
}
