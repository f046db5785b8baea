use super::*;

fn resolved_to(paths: &[&str]) -> Vec<OnceCell<BString>> {
    paths.iter().map(|path| BString::from(*path).into()).collect()
}

fn peer(address: &str, names: &[&str]) -> Peer {
    Peer::new(
        address.parse().unwrap(),
        names.iter().map(ToString::to_string).collect(),
    )
}

#[test]
fn aliases_are_looked_up_only_if_they_can_decide() {
    let mut named = peer("10.0.0.1", &["web1.example.org"]);
    named.set_aliases(|| panic!("looked up"));
    assert!(grants(&list("db1,*.example.org"), &named) && grants(&list("db1,10.0.0."), &named));
    assert!(!grants(&list("10.0.1."), &named) && !denies(&[], &named) && denies(&list("web1"), &named));
    named.set_aliases(|| vec!["www.example.org".into()]);
    assert!(grants(&list("www"), &named) && denies(&list("www"), &named));
    assert!(!grants(&list("db1"), &named) && !denies(&list("db1"), &named));
}

fn list(word: &str) -> Vec<HostPattern> {
    HostPattern::parse(word.into(), b':', Some("example.org")).unwrap()
}

fn rule(path: &str, hosts: &str) -> AccessRule {
    AccessRule {
        path: path.into(),
        hosts: list(hosts),
        root: Vec::new(),
        place: "cfservd.conf:1".into(),
    }
}

fn granted(access: &AccessRules, path: &str, peer: &Peer) -> bool {
    matches!(
        access.decide(&ResolvedPaths::default(), path.into(), peer),
        Decision::Granted { .. }
    )
}

#[test]
fn comma_list_of_domains_is_split() {
    let patterns = list("*.abc.xyz.com,*.cde.xyz.com");
    assert!(grants(&patterns, &peer("10.0.0.1", &["h.cde.xyz.com"])));
    assert!(grants(&patterns, &peer("10.0.0.1", &["a.b.abc.xyz.com"])));
    assert!(!grants(&patterns, &peer("10.0.0.1", &["abc.xyz.com"])));
    assert!(!grants(&patterns, &peer("10.0.0.1", &["h.abc.xyz.com.evil.net"])));
}

#[test]
fn separator_does_not_split_ipv6_addresses() {
    let patterns = list("10.1.:web1,2001:db8::1,fe80::/10");
    for (address, names, expected) in [
        ("10.1.9.9", &[][..], true),
        ("192.0.2.1", &["web1.example.org"], true),
        ("192.0.2.1", &["web1"], true),
        ("192.0.2.1", &["web1.evil.net"], false),
        ("2001:db8::1", &[], true),
        ("fe80::9", &[], true),
        ("2001:db8::2", &[], false),
    ] {
        assert_eq!(
            grants(&patterns, &peer(address, names)),
            expected,
            "{address} {names:?}"
        );
    }
}

#[test]
fn star_after_numbers_matches_addresses_only() {
    let patterns = list("10.1.*");
    assert!(grants(&patterns, &peer("10.1.2.3", &[])));
    assert!(!grants(&patterns, &peer("192.0.2.1", &["10.1.evil.example"])));
    assert!(grants(&list("10.1.*.*"), &peer("10.1.2.3", &[])));
}

#[test]
fn rules_for_one_path_add_up() {
    let access = AccessRules {
        admit: vec![
            rule("/srv", "192.0.2.0/28"),
            rule("/srv/a", "203.0.113.1"),
            rule("/srv", "198.51.100.0/24"),
            rule("/link", "10.0.0.1"),
        ],
        deny: Vec::new(),
    };
    assert!(granted(&access, "/srv/x", &peer("192.0.2.1", &[])));
    assert!(granted(&access, "/srv/x", &peer("198.51.100.9", &[])));
    assert!(!granted(&access, "/srv/a", &peer("203.0.113.1", &[])));

    // The fourth rule names the same directory by a link.
    let resolved = ResolvedPaths {
        admit: resolved_to(&["/srv", "/srv/a", "/srv", "/srv"]),
        deny: Vec::new(),
    };
    let by_link = access.decide(&resolved, "/srv/x".into(), &peer("10.0.0.1", &[]));
    assert!(matches!(by_link, Decision::Granted { .. }));
}

#[test]
fn tree_is_decided_at_once_only_without_inner_rules() {
    let me = peer("10.0.0.1", &[]);
    let access = |admit: &[(&str, &str)], deny: &[(&str, &str)]| AccessRules {
        admit: admit.iter().map(|(path, hosts)| rule(path, hosts)).collect(),
        deny: deny.iter().map(|(path, hosts)| rule(path, hosts)).collect(),
    };
    let whole = |access: &AccessRules, top: &str| access.decide_tree(&ResolvedPaths::default(), top.into(), &me);
    let plain = access(&[("/srv", "10.0.0.1")], &[]);
    assert_eq!(whole(&plain, "/srv"), Some(false));
    assert_eq!(whole(&plain, "/srv/a/b"), Some(false));
    assert_eq!(whole(&plain, "/"), None);
    assert_eq!(whole(&plain, "/other"), None);
    assert_eq!(whole(&access(&[("/srv", "10.0.0.2")], &[]), "/srv"), None);

    // An earlier rule inside the tree decides there.
    let inner = access(&[("/srv/a", "10.0.0.2"), ("/srv", "10.0.0.1")], &[]);
    assert_eq!(whole(&inner, "/srv"), None);
    assert_eq!(whole(&inner, "/srv/b"), Some(false));
    let later = access(&[("/srv", "10.0.0.1"), ("/srv/a", "10.0.0.2")], &[]);
    assert_eq!(whole(&later, "/srv"), Some(false));
    for (deny, hosts, expected) in [
        ("/srv/a", "10.0.0.1", None),
        ("/srv/a", "10.0.0.2", Some(false)),
        ("/srv/ab", "10.0.0.1", Some(false)),
        ("/srv/a/b/c", "name.example.org", None),
    ] {
        let denied = access(&[("/srv", "10.0.0.1")], &[(deny, hosts)]);
        assert_eq!(
            whole(&denied, if deny == "/srv/ab" { "/srv/a" } else { "/srv" }),
            expected,
            "{deny}"
        );
    }

    // The path inside the tree is known only after its link was resolved.
    let resolved = ResolvedPaths {
        admit: resolved_to(&["/srv"]),
        deny: resolved_to(&["/srv/real"]),
    };
    let denied = access(&[("/srv", "10.0.0.1")], &[("/elsewhere", "10.0.0.1")]);
    assert_eq!(denied.decide_tree(&resolved, "/srv".into(), &me), None);
    let mut rooted = plain;
    rooted.admit[0].root = list("10.0.0.1");
    assert_eq!(whole(&rooted, "/srv"), Some(true));
}

#[test]
fn malformed_pattern_is_an_error() {
    for word in [
        "10.1.0.0/99",
        "300.1.1.1",
        "a b/c",
        "$(domain_list)",
        "10.*.3.4",
        "10.1.?",
        "a..example.org",
        "..",
    ] {
        assert!(HostPattern::parse(word.into(), b':', None).is_err(), "{word}");
    }
}

#[test]
fn first_covering_admit_rule_decides() {
    let access = AccessRules {
        admit: vec![rule("/srv/secret", "10.0.0.1"), rule("/srv", "10.0.0.")],
        deny: Vec::new(),
    };
    let parse_pattern = peer("10.0.0.1", &[]);
    let two = peer("10.0.0.2", &[]);
    assert!(granted(&access, "/srv/secret/x", &parse_pattern));
    assert!(!granted(&access, "/srv/secret/x", &two));
    assert!(!granted(&access, "/srv/secret", &two));
    assert!(granted(&access, "/srv/secretary", &two));
    assert!(granted(&access, "/srv", &two));
    assert!(!granted(&access, "/srvx", &two));
    assert!(!granted(&access, "/", &two));
    assert!(!granted(&access, "/srv", &peer("10.0.1.2", &[])));
}

#[test]
fn deny_compares_whole_components() {
    let access = AccessRules {
        admit: vec![rule("/etc", "*")],
        deny: vec![rule("/etc/s", "*"), rule("/etc/ssh", "*.evil.net")],
    };
    let good = peer("10.0.0.1", &["h.example.org"]);
    assert!(granted(&access, "/etc/ssh/config", &good));
    assert!(!granted(&access, "/etc/s/x", &good));
    assert!(!granted(&access, "/etc/ssh", &peer("10.0.0.1", &["h.evil.net"])));
    // A host without a name may be the denied one.
    assert!(!granted(&access, "/etc/ssh", &peer("10.0.0.1", &[])));
}

#[test]
fn leading_dot_means_the_domain() {
    assert!(denies(
        &list(".guest.example.org"),
        &peer("10.0.0.1", &["h.guest.example.org"])
    ));
    assert!(!denies(
        &list(".guest.example.org"),
        &peer("10.0.0.1", &["myguest.example.org"])
    ));
}

#[test]
fn unnamed_host_matches_no_name() {
    assert!(!grants(&list("*.example.org,web1"), &peer("10.0.0.1", &[])));
    assert!(grants(&list("*"), &peer("10.0.0.1", &[])));
}

#[test]
fn rule_for_link_covers_its_target() {
    let dir = tempfile::tempdir().unwrap();
    let real = dir.path().canonicalize().unwrap();
    std::fs::create_dir(real.join("v2")).unwrap();
    std::os::unix::fs::symlink("v2", real.join("current")).unwrap();
    let at = |name: &str| real.join(name).to_str().unwrap().to_string();
    let access = AccessRules {
        admit: vec![rule(&at("current"), "*")],
        deny: Vec::new(),
    };
    let resolved = access.resolved();
    let peer = peer("10.0.0.1", &[]);
    for (path, yes) in [("current/f", true), ("v2/f", true), ("v3/f", false)] {
        let decision = access.decide(&resolved, at(path).as_str().into(), &peer);
        assert_eq!(matches!(decision, Decision::Granted { .. }), yes, "{path}");
    }

    // A deny rule below a link covers the target, also before that exists.
    let access = AccessRules {
        deny: vec![rule(&at("current/not/yet"), "*")],
        ..access
    };
    let resolved = access.resolved();
    let decision = access.decide(&resolved, at("v2/not/yet/x").as_str().into(), &peer);
    assert!(matches!(decision, Decision::Denied(_)), "{decision:?}");
}
