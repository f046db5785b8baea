//! A dry run reports the changes that the real run makes.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::Value;

use support::agent::Client;

const PLACES: &[&str] = &[
    "a", "b", "d", "d/a", "d/e", "d/e/a", "t", "t/a", "t/sub", "l", "l/a", "n/e/w",
];
const SOURCES: &[&str] = &["src/one", "src/two", "src/tree", "src/tree/sub"];
const ACTIONS: [&str; 7] = ["directories", "copy", "editfiles", "links", "files", "disable", "tidy"];

/// The changes and failed rules of a run, sorted.
fn run(client: &Client, options: &[&str]) -> Vec<String> {
    let ran = client.run(&[&["-K", "--json", "--diff"], options].concat());
    let line = |line: &str| {
        let event: Value = serde_json::from_str(line).unwrap();
        let text = |name: &str| event[name].as_str().unwrap_or_default();
        match text("event") {
            "change" if event["may_follow"] == true => Some(format!("{}: {}?", text("object"), text("text"))),
            "change" => Some(format!("{}: {}", text("object"), text("text"))),
            "promise" if text("outcome") == "failed" => Some(format!("failed: line {}", event["line"])),
            "error" => panic!("{event}"),
            _ => None,
        }
    };
    // The names of backups have the time of the run.
    let variable = regex::Regex::new(r"W/|_[0-9]{10}_[A-Za-z0-9_]*").unwrap();
    let lines = ran.out.lines().filter_map(line);
    let mut lines: Vec<String> = lines.map(|line| variable.replace_all(&line, "").into_owned()).collect();
    lines.sort();
    lines
}

/// Mode, and content or target, of everything below a directory.
fn state(dir: &Path, all: &mut BTreeMap<String, (u32, Vec<u8>)>) {
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (path, meta) = (entry.path(), entry.metadata().unwrap());
        let content = match fs::read_link(&path) {
            Ok(target) => target.into_os_string().into_encoded_bytes(),
            Err(_) if meta.is_file() => fs::read(&path).unwrap_or_default(),
            Err(_) => Vec::new(),
        };
        all.insert(path.display().to_string(), (meta.mode(), content));
        if meta.is_dir() {
            state(&path, all);
        }
    }
}

fn snapshot(client: &Client) -> BTreeMap<String, (u32, Vec<u8>)> {
    let mut all = BTreeMap::new();
    state(&client.w(), &mut all);
    all
}

/// Whether the next run wants the same name would depend on the clock.
fn remove_stamped_backups(client: &Client) {
    for path in snapshot(client).keys().filter(|path| path.ends_with("_.cfsaved")) {
        let _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
    }
}

/// A machine with the sources, and with those of the other objects whose bit is set.
fn machine(present: u8) -> Client {
    let client = Client::new();
    for (name, mode) in [("one", 0o644), ("two", 0o640), ("tree/a", 0o644), ("tree/sub/b", 0o604)] {
        client.file(&format!("src/{name}"), &format!("{name}\nkey=1\n"), mode);
    }
    symlink("./a", client.w().join("src/tree/link")).unwrap();
    for (bit, name) in ["a", "d/a", "d/e/a", "t/a", "t/old", "t/sub/old"].iter().enumerate() {
        if present >> bit & 1 == 1 {
            client.file(name, "old\nkey=0\n", 0o664);
        }
    }
    if present & 0x40 != 0 {
        symlink(client.w().join("d"), client.w().join("l")).unwrap();
    }
    client
}

#[derive(Clone, Debug)]
enum Object {
    File(&'static str, u32),
    Directory(u32),
    Link(&'static str),
    HardLink(&'static str),
    Pipe,
}

/// Objects of any type, at the places of the rules and among their sources.
///
/// Only root can write to the directories. Elsewhere the agent refuses files with several names, and a dry run does not foresee the
/// names that the undo log adds.
fn tree() -> impl Strategy<Value = Vec<(&'static str, Object)>> {
    let others = &["a.1", "a.cfsaved", "moved", "moved/a", "src/tree/e", "src/tree/sub/a"][..];
    let object = prop_oneof![
            3 => (select(&["", "key=2\n", "new\n"][..]), select(&[0o600, 0o644, 0o4755][..]))
                .prop_map(|(content, mode)| Object::File(content, mode)),
            2 => select(&[0o700, 0o755, 0o2755][..]).prop_map(Object::Directory),
            2 => select(PLACES).prop_map(Object::Link),
            2 => select(&["a", "d/a", "src/tree/a"][..]).prop_map(Object::HardLink),
            1 => Just(Object::Pipe),
    ];
    prop::collection::vec((select([PLACES, others].concat()), object), 0..8)
}

/// Fails if the path is taken.
fn plant(top: &Path, name: &str, object: &Object) -> std::io::Result<()> {
    let path = top.join(name);
    fs::create_dir_all(path.parent().unwrap())?;
    let chmod = |mode| fs::set_permissions(&path, fs::Permissions::from_mode(mode));
    match *object {
        Object::File(content, mode) => fs::File::create_new(&path)?
            .write_all(content.as_bytes())
            .and_then(|()| chmod(mode)),
        Object::Directory(mode) => fs::create_dir(&path).and_then(|()| chmod(mode)),
        Object::Link(target) => symlink(top.join(target), path),
        Object::HardLink(original) => fs::hard_link(top.join(original), path),
        Object::Pipe => Ok(nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU)?),
    }
}

/// A rule of any action about any place, so that rules meet, and some undo the work of others.
fn rule() -> impl Strategy<Value = String> {
    let place = || select(PLACES);
    let mode = || select(&["600", "644", "755", "o-r"][..]);
    let source = prop_oneof![3 => select(SOURCES), 1 => place()];
    let copy_options = select(
        &[
            "",
            "purge=true",
            "mode=600",
            "backup=false",
            "group=1",
            "action=warn purge=true",
            "repository=W/repository",
            "typecheck=false forcedirs=true",
        ][..],
    );
    let edits = select(
        &[
            "AppendIfNoSuchLine \"new\"",
            "AutoCreate AppendIfNoSuchLine \"x\"",
            "DeleteLinesStarting \"key\"",
        ][..],
    );
    let checks = select(
        &[
            "action=fixall",
            "action=fixplain recurse=inf",
            "action=create",
            "action=touch",
            "action=fixplain owner=1 group=2 recurse=1",
            "action=warnall",
            "action=fixall recurse=1 links=tidy",
        ][..],
    );
    let tidying = select(
        &[
            "pattern=a",
            "pattern=b links=tidy recurse=inf",
            "pattern=* recurse=inf",
            "pattern=* recurse=inf rmdirs=true",
            "pattern=*.cf* recurse=1",
        ][..],
    );
    let disposal = prop_oneof![
        select(&["", "rotate=2", "rotate=empty", "repository=W/repository"][..]).prop_map(String::from),
        Just("dest=W/moved".to_string()),
    ];
    let rule = prop_oneof![
        1 => (place(), mode()).prop_map(|(path, mode)| format!("directories: CLASS W/{path} mode={mode} DEFINE")),
        3 => (source, place(), copy_options).prop_map(|(from, to, options)| {
            format!("copy: CLASS W/{from} dest=W/{to} type=checksum recurse=inf {options} DEFINE")
        }),
        2 => (place(), edits).prop_map(|(path, edit)| format!("editfiles: CLASS {{ W/{path} {edit} }}")),
        2 => (place(), select(&["->", "->!"][..]), place(), select(&["", "", "type=hard", "type=relative", "nofile=kill"][..]))
            .prop_map(|(path, arrow, to, how)| format!("links: CLASS W/{path} {arrow} W/{to} {how} DEFINE")),
        1 => (place(), select(SOURCES)).prop_map(|(path, to)| format!("links: CLASS W/{path} +> W/{to} DEFINE")),
        2 => (prop_oneof![4 => place(), 1 => Just("d/*")], mode(), checks)
            .prop_map(|(path, mode, check)| format!("files: CLASS W/{path} mode={mode} {check} DEFINE")),
        1 => (place(), disposal).prop_map(|(path, how)| format!("disable: CLASS W/{path} {how} DEFINE")),
        1 => (place(), tidying).prop_map(|(path, how)| format!("tidy: CLASS W/{path} age=0 {how} DEFINE")),
    ];
    let class = select(&["any::", "any::", "any::", "done::"][..]);
    (rule, class, select(&["", "define=done"][..]))
        .prop_map(|(rule, class, define)| rule.replace("CLASS", class).replace("DEFINE", define))
}

fn write_policy(client: &Client, sequence: &[&str], rules: &[String]) -> String {
    let (sequence, rules) = (sequence.join(" "), rules.join("\n"));
    let policy = format!("control: actionsequence = ( {sequence} ) AddInstallable = ( done )\n{rules}\n");
    client.policy("cfagent.conf", &policy);
    policy
}

/// Rules that build on each other without a conflict, in an order of actions that needs one run.
const COMPATIBLE: &[&str] = &[
    "disable: W/a",
    "disable: W/d/e dest=W/moved",
    "directories: W/n/e/w mode=750",
    "copy: W/src/tree dest=W/t type=checksum recurse=inf purge=true",
    "copy: W/src/two dest=W/n/e/two type=checksum",
    "copy: W/t/sub dest=W/n/again type=checksum recurse=inf",
    "copy: W/src/one dest=W/b",
    "editfiles: { W/b AppendIfNoSuchLine \"new\" }",
    "editfiles: { W/d/a DeleteLinesStarting \"key\" }",
    "editfiles: { W/c AutoCreate AppendIfNoSuchLine \"x\" }",
    "links: W/n/link -> W/src/one",
    "links: W/l ->! W/src/tree",
    "files: W/d/new mode=600 action=create",
    "files: W/[bc] mode=644 action=fixall",
    "tidy: W/d pattern=*.cfsaved age=0",
];

proptest! {
    #![proptest_config(ProptestConfig {
        cases: std::env::var("PROPTEST_CASES").map_or(32, |cases| cases.parse().unwrap()),
        max_shrink_iters: 100,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn preview_equals_the_run(
        present in any::<u8>(),
        objects in tree(),
        sequence in Just(ACTIONS.to_vec()).prop_shuffle(),
        rules in prop::collection::vec(rule(), 3..12),
    ) {
        // Some rules leave directories that only root can search.
        if !testkit::has(&["root"]) {
            return Ok(());
        }
        let client = machine(present);
        for (name, object) in &objects {
            let _ = plant(&client.w(), name, object);
        }
        let policy = write_policy(&client, &sequence, &rules);
        for _ in 0..2 {
            let before = snapshot(&client);
            let with_state = support::agent::tree(client.root());
            let preview = run(&client, &["-n"]);
            prop_assert_eq!(support::agent::tree(client.root()), with_state, "{}", policy);
            prop_assert_eq!(&snapshot(&client), &before, "{}", policy);
            prop_assert_eq!(&preview, &run(&client, &[]), "{}", policy);
            let has_changes = preview.iter().any(|line| !line.starts_with("failed"));
            prop_assert!(has_changes || snapshot(&client) == before, "{}", policy);
            remove_stamped_backups(&client);
        }
    }

    #[test]
    fn second_preview_is_empty(present in any::<u8>(), rules in prop::sample::subsequence(COMPATIBLE, 3..COMPATIBLE.len())) {
        let client = machine(present);
        let rules: Vec<String> = rules.iter().map(ToString::to_string).collect();
        let sequence = ["disable", "directories", "copy", "editfiles", "links", "files", "tidy"];
        let policy = write_policy(&client, &sequence, &rules);
        prop_assert_eq!(run(&client, &["-n"]), run(&client, &[]), "{}", policy);
        let mut second = run(&client, &["-n"]);
        second.retain(|line| !line.starts_with("failed"));
        prop_assert_eq!(second, [] as [&str; 0], "{}", policy);
    }
}

#[test]
fn later_rules_see_what_earlier_ones_would_do() {
    let client = machine(1);
    let rules = [
        "disable: W/a",
        "copy: W/src/one dest=W/a\n W/src/two dest=W/n/two",
        "editfiles: { W/a AppendIfNoSuchLine \"new\" }",
        "files: W/n mode=700 action=fixall recurse=inf",
    ];
    write_policy(
        &client,
        &["disable", "copy", "editfiles", "files"],
        &rules.map(String::from),
    );
    let expected = [
        "a: content updated",
        "a: created (file, mode 644)",
        "a: renamed to a.cfdisabled",
        "n/two: created (file, mode 700)",
        "n: created (directory, mode 755)",
        "n: mode changed from 755 to 700",
    ];
    assert_eq!(run(&client, &["-n"]), expected);
    assert_eq!(run(&client, &[]), expected);
}

#[test]
fn what_depends_on_a_command_may_follow() {
    let client = machine(1);
    let rules = [
        "shellcommands: \"/bin/true --password=x\" define=done elsedefine=broken",
        "copy: done:: W/src/one dest=W/b define=copied",
        "links: copied:: W/c -> W/src/one\n any:: W/e -> W/made",
        "files: broken:: W/alarm action=create\n any:: W/made mode=600 action=fixall\n done|!done:: W/a mode=600 action=fixall",
    ];
    write_policy(
        &client,
        &["shellcommands", "copy", "links", "files"],
        &rules.map(String::from),
    );
    let expected = [
        "/bin/true: executed",
        "a: mode changed from 664 to 600",
        "alarm: created (file, mode 644)?",
        "b: created (file, mode 644)?",
        "c: created (link to src/one)?",
        "e: created (link to made)?",
        "made: mode or owner changed?",
    ];
    assert_eq!(run(&client, &["-n"]), expected);
}

#[test]
fn main_phase_sees_the_updated_inputs() {
    let client = Client::new();
    let inputs = client.inputs().display().to_string();
    client.policy(
        "update.conf",
        &format!(
            "control: actionsequence = ( copy )\n\
             copy: W/master dest={inputs}/data recurse=inf type=checksum purge=true backup=false\n"
        ),
    );
    client.policy(
        "cfagent.conf",
        &format!(
            "classes: has_new = ( FileExists({inputs}/data/new) ) has_old = ( FileExists({inputs}/data/old) )\n\
             control: actionsequence = ( directories copy ) v = ( ReadFile({inputs}/data/version,3) )\n\
             directories: any:: W/$(v)\n has_new:: W/added\n !has_old:: W/removed\n\
             copy: any:: {inputs}/data/version dest=W/copy type=checksum\n"
        ),
    );
    client.file("master/version", "1.0", 0o644);
    let old = client.file("master/old", "", 0o644);
    run(&client, &[]);
    fs::remove_file(old).unwrap();
    client.file("master/version", "2.0", 0o644);
    client.file("master/new", "", 0o644);
    let preview = run(&client, &["-n"]);
    for object in ["2.0: ", "added: ", "removed: ", "copy: "] {
        assert!(preview.iter().any(|line| line.starts_with(object)), "{preview:#?}");
    }
    assert_eq!(preview, run(&client, &[]));
}

#[test]
fn impossible_change_is_foreseen() {
    for rule in [
        "links: W/a ->! W/d type=hard",
        "copy: W/src/one dest=W/a type=checksum define=done directories: done:: W/n",
        "disable: W/d dest=W/src",
    ] {
        let client = machine(3);
        client.file("a.cfsaved/occupied", "", 0o644);
        write_policy(&client, &ACTIONS, &[rule.into()]);
        let before = snapshot(&client);
        assert_eq!(run(&client, &["-n"]), ["failed: line 2"], "{rule}");
        assert_eq!(run(&client, &[]), ["failed: line 2"], "{rule}");
        assert_eq!(snapshot(&client), before, "{rule}");
    }
}

#[test]
fn copy_meets_the_name_of_a_backup() {
    for rule in [
        "copy: W/src/tree dest=W/d type=checksum recurse=inf",
        "copy: W/src/one dest=W/d typecheck=false define=done",
    ] {
        let client = machine(2);
        client.file("src/tree/a.cfsaved", "", 0o644);
        client.file("d.cfsaved", "", 0o644);
        write_policy(&client, &ACTIONS, &[rule.into(), "directories: done:: W/n".into()]);
        assert_eq!(run(&client, &["-n"]), run(&client, &[]), "{rule}");
    }
}

#[test]
fn copy_replaces_a_planned_pipe() {
    let client = machine(0);
    plant(&client.w(), "b", &Object::Pipe).unwrap();
    let rules = "links: W/a -> W/b type=hard copy: W/src/one dest=W/a typecheck=false";
    write_policy(&client, &["links", "copy"], &[rules.into()]);
    assert_eq!(run(&client, &["-n"]), run(&client, &[]));
}
