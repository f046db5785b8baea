use super::*;

fn hello(time: i64) -> Request {
    Request::Hello(Hello {
        versions: (1, 9),
        features: 0,
        time,
        user: "root".into(),
        program: wire::program("test"),
    })
}

fn manifest(root: &str) -> Request {
    Request::Manifest {
        root: root.into(),
        known: None,
        select: Select::default(),
    }
}

fn ready(config: &Config) -> Session {
    let mut session = Session::default();
    let action = session.handle(config, 0, 1, hello(0), &mut |_| Ok(()));
    let welcome = SessionAction::Welcome {
        version: 1,
        features: REPORTS,
    };
    assert_eq!(action, welcome);
    session
}

fn handle(session: &mut Session, config: &Config, id: u32, request: Request) -> SessionAction {
    session.handle(config, 0, id, request, &mut |_| Ok(()))
}

#[test]
fn requests_before_hello_are_refused() {
    let config = Config::default();
    for request in [
        manifest("/srv"),
        Request::Fetch { root: "/srv".into() },
        Request::Exec {
            args: Vec::new(),
            classes: Vec::new(),
        },
    ] {
        let action = handle(&mut Session::default(), &config, 1, request);
        assert!(matches!(
            action,
            SessionAction::Refuse(RequestRefusal { close: true, .. })
        ));
    }

    let mut session = Session::default();
    let action = session.handle(&config, 0, 1, hello(0), &mut |_| Err(RequestRefusal::identity("why")));
    let SessionAction::Refuse(refusal) = action else {
        panic!()
    };
    assert!(refusal.close && refusal.code == Code::Identity && !refusal.text.contains("why"));
    assert!(session.awaits_hello());
}

#[test]
fn unexpected_hello_or_want_closes() {
    let config = Config::default();
    for request in [
        hello(0),
        Request::Want {
            last: true,
            files: Vec::new(),
        },
    ] {
        let action = handle(&mut ready(&config), &config, 2, request);
        assert!(matches!(
            action,
            SessionAction::Refuse(RequestRefusal { close: true, .. })
        ));
    }
}

#[test]
fn relative_and_parent_paths_are_refused() {
    let config = Config::default();
    for bad in ["", "srv", "../x", "/srv/../etc", "/..", "/a/..", "/a\0b"] {
        let action = handle(&mut ready(&config), &config, 2, manifest(bad));
        let SessionAction::Refuse(refusal) = action else {
            panic!("{bad}")
        };
        assert_eq!((refusal.code, refusal.close), (Code::Refused, false));
    }

    for (given, cleaned) in [
        ("/", "/"),
        ("//a/./b//c", "/a/b/c"),
        ("/a/", "/a/"),
        ("/a/.", "/a/"),
        ("/...", "/..."),
    ] {
        assert_eq!(normalize(given.into()), Some(cleaned.into()));
    }
}

#[test]
fn deny_bad_clocks_refuses_one_hour_skew() {
    let mut config = Config::default();
    let action = Session::default().handle(&config, 10_000, 1, hello(10_000 - 3601), &mut |_| Ok(()));
    let SessionAction::Refuse(refusal) = action else {
        panic!()
    };
    assert_eq!(
        refusal.text,
        "Clocks are too far unsynchronized 10000/6399: the client is 60 minutes behind"
    );
    config.deny_bad_clocks = false;
    let action = Session::default().handle(&config, 10_000, 1, hello(i64::MIN), &mut |_| Ok(()));
    assert!(matches!(action, SessionAction::Welcome { .. }));
}

#[test]
fn agent_is_started_for_allowed_users_only() {
    let mut config = Config {
        command: vec!["/opt/dsau/sbin/cfagent".into()],
        ..Config::default()
    };
    let exec = |args: &[&str], classes: &[&str]| Request::Exec {
        args: args.iter().map(|a| BString::from(*a)).collect(),
        classes: classes.iter().map(|a| BString::from(*a)).collect(),
    };
    let action = handle(&mut ready(&config), &config, 2, exec(&[], &[]));
    assert!(matches!(&action, SessionAction::Refuse(r) if r.text == exec::REFUSED && r.log.contains("AllowUsers")));
    config.users = vec!["root".into()];

    let action = handle(
        &mut ready(&config),
        &config,
        2,
        exec(&["-K", "-f", "/tmp/evil", "-D", "x"], &[]),
    );
    let SessionAction::Exec { argv, announce, .. } = action else {
        panic!()
    };

    assert_eq!(
        bstr::join(" ", &argv),
        b"/opt/dsau/sbin/cfagent --no-splay --inform -D x"
    );
    assert_eq!(
        announce.unwrap(),
        "cfservd Executing /opt/dsau/sbin/cfagent --no-splay --inform -D x"
    );

    let action = handle(&mut ready(&config), &config, 2, exec(&[], &["nosuch"]));
    assert_eq!(action, SessionAction::Irrelevant);
    config.classes.insert("linux".into());
    let action = handle(&mut ready(&config), &config, 2, exec(&[], &["nosuch", "linux"]));
    assert!(matches!(action, SessionAction::Exec { announce: None, .. }));
}

#[test]
fn chunk_requests_are_checked() {
    let config = Config::default();
    let file = || FileRequest {
        path: "f".into(),
        size: 10,
        mtime: 0,
        digest: None,
    };
    let cut = |root: &str| Request::Cut {
        root: root.into(),
        file: file(),
    };

    let ranges = || Request::Ranges {
        root: "/srv//a".into(),
        file: file(),
        ranges: vec![ByteRange { at: 0, len: 1 }],
    };

    let mut session = ready(&config);
    assert!(
        matches!(handle(&mut session, &config, 2, cut("/srv/.")), SessionAction::Cut { root, .. } if root == "/srv/")
    );
    assert!(
        matches!(handle(&mut session, &config, 3, ranges()), SessionAction::Ranges { root, .. } if root == "/srv/a")
    );
    assert!(matches!(
        handle(&mut session, &config, 4, cut("/srv/../etc")),
        SessionAction::Refuse(RequestRefusal { close: false, .. })
    ));
    handle(&mut session, &config, 5, Request::Fetch { root: "/srv".into() });
    assert!(matches!(
        handle(&mut session, &config, 5, ranges()),
        SessionAction::Refuse(RequestRefusal { close: true, .. })
    ));
}

#[test]
fn policy_message_leaves_the_session_ready() {
    let config = Config::default();
    let mut session = ready(&config);
    let policy = Request::Policy(RunningPolicy {
        id: "abc".into(),
        ..RunningPolicy::default()
    });
    let action = handle(&mut session, &config, 2, policy);
    assert!(matches!(action, SessionAction::Policy(policy) if policy.id == "abc"));
    assert!(matches!(
        handle(&mut session, &config, 3, manifest("/srv")),
        SessionAction::Manifest { .. }
    ));
}

#[test]
fn want_needs_id_of_its_fetch() {
    let config = Config::default();
    let mut session = ready(&config);
    let want = |last| Request::Want {
        last,
        files: Vec::new(),
    };
    assert_eq!(
        handle(&mut session, &config, 7, Request::Fetch { root: "/srv".into() }),
        SessionAction::Wait
    );
    assert!(matches!(
        handle(&mut session, &config, 7, want(false)),
        SessionAction::Files { last: false, .. }
    ));
    assert!(matches!(
        handle(&mut session.clone(), &config, 8, want(true)),
        SessionAction::Refuse(_)
    ));
    assert!(matches!(
        handle(&mut session, &config, 7, want(true)),
        SessionAction::Files { last: true, .. }
    ));
    assert!(matches!(
        handle(&mut session, &config, 8, manifest("/srv")),
        SessionAction::Manifest { .. }
    ));
}
