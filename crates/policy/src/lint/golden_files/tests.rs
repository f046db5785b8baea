//! What the checks find in a tree of golden files.

use super::*;
use crate::tests::{Table, host};
use crate::{NoSite, Options, Phase, load};

fn findings(policy: &str, files: &[(&str, u32, &str)]) -> Vec<String> {
    let options = Options {
        keep_text: true,
        ..Options::default()
    };
    let mut world = Table::default();
    world.files.insert("p".into(), policy.into());

    let program = load("p".into(), Phase::Main, &options, host(), &mut world).unwrap();
    let mut all: Vec<GoldenFile> = Vec::new();
    for (path, mode, text) in files {
        for (end, _) in path.match_indices('/') {
            let dir = GoldenFile {
                path: path[..end].into(),
                is_dir: true,
                mode: 0o755,
                ..GoldenFile::default()
            };
            if !all.contains(&dir) {
                all.push(dir);
            }
        }

        all.push(GoldenFile {
            in_role: None,
            is_link: false,
            path: (*path).into(),
            is_dir: false,
            mode: *mode,
            text: (*text).into(),
        });
    }

    let hosts = ["db-1.example.org".to_string()];
    golden_files(&program, "M", &all, &hosts, &NoSite)
        .into_iter()
        .map(|finding| {
            format!(
                "{} {}:{}: {}",
                finding.check, finding.what.pos.file, finding.what.pos.line, finding.what.message
            )
        })
        .collect()
}

const POLICY: &str =
    "groups:\n web_servers = ( w1 w2 )\ncontrol:\n actionsequence = ( copy editfiles shellcommands )\n";

#[test]
fn good_tree_has_no_findings() {
    let policy = format!("{POLICY}shellcommands:\n etc_motd_changed::\n  \"/bin/true\"\n");
    let files = [
        ("all/etc/motd", 0o644, "hello\n"),
        ("web_servers/etc/apache2/a.conf", 0o644, "<% code %>"),
        ("db-1/etc/x", 0o600, ""),
        ("example_org/etc/y", 0o600, ""),
        ("debian/srv/shared", 0o666, ""),
    ];
    assert_eq!(findings(&policy, &files), Vec::<String>::new());
}

#[test]
fn directory_without_class_is_found() {
    let found = findings(
        POLICY,
        &[
            ("al/etc/motd", 0o644, ""),
            ("web_server/etc/a", 0o644, ""),
            ("motd", 0o644, ""),
        ],
    );
    assert_eq!(found.len(), 3, "{found:?}");
    assert!(
        found.iter().all(|line| line.starts_with("golden-directory M/")),
        "{found:?}"
    );
}

#[test]
fn source_of_another_rule_is_no_class() {
    let files = [("home/alice/key", 0o644, "")];
    assert_eq!(findings(POLICY, &files).len(), 1);
    let policy = format!("{POLICY}copy:\n /srv/M/home/alice/key dest=/home/alice/key\n");
    assert_eq!(findings(&policy, &files), Vec::<String>::new());
}

#[test]
fn public_directory_is_no_class() {
    let policy = format!("{POLICY}control:\n PublicDirectories = ( home:keys )\n");
    assert_eq!(findings(&policy, &[("keys/a", 0o644, "")]), Vec::<String>::new());
}

#[test]
fn files_that_no_rule_copies_are_found() {
    let found = |policy: &str| {
        let mut world = Table::default();
        world.files.insert("p".into(), policy.into());
        let program = load("p".into(), Phase::Main, &Options::default(), host(), &mut world).unwrap();
        uncopied_golden_files(&program, "/m").map(|finding| finding.what.message)
    };
    let said = Some("no rule copies the files of all, so no host gets them".to_string());
    assert_eq!(found(POLICY), said);
    assert_eq!(found("copy:\n /m/etc/motd dest=/etc/motd\n /m/allies dest=/x\n"), said);

    for rule in [
        "/m dest=/ classdirs=true",
        "/m/all/etc dest=/etc",
        "/ dest=/x recurse=inf",
    ] {
        assert_eq!(found(&format!("copy:\n none::\n {rule}\n")), None, "{rule}");
    }
}

#[test]
fn class_without_file_is_found() {
    let policy = format!("{POLICY}shellcommands:\n etc_mot_changed::\n  \"/bin/true\"\n");
    let found = findings(&policy, &[("all/etc/motd", 0o644, "")]);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].starts_with("golden-class "), "{found:?}");
    assert!(found[0].contains("etc_mot_changed matches no file"), "{found:?}");
}

#[test]
fn file_of_two_rules_is_found() {
    let policy = format!("{POLICY}editfiles:\n {{ /etc/motd\n  AppendIfNoSuchLine \"a\"\n }}\n");
    let found = findings(&policy, &[("all/etc/motd", 0o644, "")]);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("restored from M/all/etc/motd"), "{found:?}");
}

#[test]
fn content_and_mode_are_looked_at() {
    let found = findings(POLICY, &[("all/etc/a", 0o666, "x\nhost <%HOST%>\n")]);
    assert_eq!(
        found,
        [
            "world-writable M/all/etc/a:1: mode 666 makes /etc/a world-writable on the hosts",
            "unfilled-token M/all/etc/a:2: <%HOST%> is a template token that was never replaced",
        ]
    );
}
