//! `users:` with the system's own tools, on account files below the fixture's root.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::process::Command;

use support::policy::{PolicyFixture, Said};

const KEYS: &str = "/home/anna/.ssh/authorized_keys";

struct Machine(PolicyFixture);

impl Machine {
    fn new() -> Option<Machine> {
        if !testkit::has(&["root", "useradd"]) {
            return None;
        }
        let fixture = PolicyFixture::new();
        fixture.put_system("/etc/passwd", "root:x:0:0::/root:/bin/sh\n");
        fixture.put_system("/etc/shadow", "root:*:19000::::::\n");
        fixture.put_system("/etc/group", "root:x:0:\nadm:x:4:\nstaff:x:50:\nusers:x:100:\n");
        fixture.put_system("/etc/login.defs", "USERGROUPS_ENAB yes\n");
        fs::create_dir(fixture.system("/home")).unwrap();
        Some(Machine(fixture))
    }

    fn run(&self, args: &[&str], rules: &str) -> Said {
        let policy = format!("control: actionsequence = ( users )\nusers:\n{rules}\n");
        self.0.run(&[&["-I", "--exit-status"], args].concat(), &policy)
    }

    fn files(&self) -> Vec<String> {
        let trees = ["/etc", "/home"].map(|top| support::agent::tree(&self.0.system(top)));
        trees.concat()
    }

    /// Checks that a dry run changes nothing and announces what the run does, and that a second run does nothing. Returns
    /// the changes.
    #[track_caller]
    fn apply(&self, rules: &str) -> Vec<String> {
        let changes = |said: Said, skipped_words: usize| -> Vec<String> {
            assert_eq!(said.err, "");
            assert_eq!(said.status, 0, "{:?}", said.out);
            let change = |line: &String| line.splitn(skipped_words + 1, ' ').last().unwrap().to_string();
            said.out
                .iter()
                .filter(|line| line.contains(" user "))
                .map(change)
                .collect()
        };
        let before = self.files();
        let announced = changes(self.run(&["-n"], rules), 4);
        assert_eq!(self.files(), before);
        let made = changes(self.run(&[], rules), 2);
        assert_eq!(announced, made);
        let after = self.files();
        assert_eq!(changes(self.run(&[], rules), 2), [""; 0]);
        assert_eq!(self.files(), after);
        made
    }

    #[track_caller]
    fn refuses(&self, rules: &str, why: &str) {
        let said = self.run(&[], rules);
        let text = format!("{}{}", said.out.join("\n"), said.err);
        assert!(said.status != 0 && text.contains(why), "{rules}: {text}");
    }

    fn entry(&self, file: &str, name: &str) -> Vec<String> {
        let text = self.0.read_system(file);
        let line = text.lines().find(|line| line.starts_with(&format!("{name}:")));
        line.map_or_else(Vec::new, |line| line.split(':').map(String::from).collect())
    }

    /// The password and the expiry date.
    fn login(&self) -> (String, String) {
        let entry = self.entry("/etc/shadow", "anna");
        (entry[1].clone(), entry[7].clone())
    }

    fn key(&self, name: &str, kind: &str) -> String {
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", kind, "-N", "", "-C", name, "-f"]);
        assert!(keygen.arg(self.0.path(name)).status().unwrap().success());
        self.0.read(&format!("{name}.pub")).trim().to_string()
    }
}

#[test]
fn account_is_created_and_changed() {
    let Some(machine) = Machine::new() else { return };
    let made = machine.apply("anna uid=1500 shell=/bin/sh groups=adm comment=\"Anna B\"");
    assert_eq!(
        made,
        ["user anna: user ID 1500, added to adm, shell /bin/sh, comment Anna B"]
    );
    assert_eq!(
        machine.entry("/etc/passwd", "anna").join(":"),
        "anna:x:1500:1500:Anna B:/home/anna:/bin/sh"
    );
    assert_eq!(fs::metadata(machine.0.system("/home/anna")).unwrap().uid(), 1500);
    let members = |group: &str| machine.entry("/etc/group", group)[3].clone();

    machine.apply("anna groups=staff group=users shell=/bin/bash");
    assert_eq!(
        machine.entry("/etc/passwd", "anna").join(":"),
        "anna:x:1500:100:Anna B:/home/anna:/bin/bash"
    );
    assert_eq!([members("adm"), members("staff")], ["anna", "anna"]);

    assert_eq!(
        machine.apply("anna groups=staff purgegroups=true"),
        ["user anna: removed from adm"]
    );
    machine.apply("anna purgegroups=true");
    assert_eq!([members("adm"), members("staff")], ["", ""]);

    let before = machine.files();
    let said = machine.run(&[], "anna shell=/bin/sh action=warn\nbert action=warn");
    assert!(said.has("cfengine:HOST: Need to create user bert"), "{:?}", said.out);
    assert_eq!(machine.files(), before);
}

#[test]
fn lock_stops_keys_and_only_state_present_lifts_it() {
    let Some(machine) = Machine::new() else { return };
    machine.apply("anna state=locked");
    assert_eq!(machine.login(), ("!*".into(), "1".into()));
    machine.apply("anna state=present");
    assert_eq!(machine.login(), ("*".into(), String::new()));

    let shadow = machine.0.read_system("/etc/shadow");
    machine
        .0
        .put_system("/etc/shadow", &shadow.replace("anna:*", "anna:$6$hash"));
    machine.refuses("anna state=locked groups=777", "group '777' does not exist");
    assert_eq!(machine.login(), ("!$6$hash".into(), "1".into()));
    assert_eq!(machine.apply("anna"), [""; 0]);
    machine.apply("anna state=present");
    assert_eq!(machine.login(), ("$6$hash".into(), String::new()));

    let mut entry = machine.entry("/etc/shadow", "anna");
    (entry[1], entry[7]) = ("!$6$hash".into(), "40000".into());
    machine
        .0
        .put_system("/etc/shadow", &format!("root:*:19000::::::\n{}\n", entry.join(":")));
    machine.apply("anna state=locked");
    machine.apply("anna state=locked uid=4321");
    machine.apply("anna state=present");
    assert_eq!(machine.login(), ("!$6$hash".into(), "40000".into()));
}

#[test]
fn home_is_deleted_only_on_request() {
    let Some(machine) = Machine::new() else { return };
    machine.apply("anna\nbert\ncarl\ndora home=/home/carl/dora");
    machine.apply("anna state=absent\nbert state=absent deletehome=true\nnever state=absent");
    assert!(machine.entry("/etc/passwd", "anna").is_empty() && machine.entry("/etc/passwd", "bert").is_empty());
    assert!(machine.0.system("/home/anna").exists() && !machine.0.system("/home/bert").exists());

    machine.refuses(
        "carl state=absent deletehome=true",
        "contains the home directory of dora",
    );
    assert!(machine.0.system("/home/carl/dora").exists());
    assert_eq!(
        machine.entry("/etc/shadow", "carl")[7],
        "1",
        "an account that cannot be removed is locked"
    );
}

#[test]
fn keys_are_added_and_purged() {
    let Some(machine) = Machine::new() else { return };
    let (one, two, own) = (
        machine.key("one", "ed25519"),
        machine.key("two", "ecdsa"),
        machine.key("own", "ed25519"),
    );
    machine
        .0
        .put("anna.keys", &format!("\u{feff}# saved on Windows\r\n{two}\r\n"), 0o644);
    let rule = format!("anna uid=1500 sshkey=\"{one}\" sshkeyfile=@T@/%u.keys");
    assert_eq!(
        machine.apply(&rule)[1],
        "user anna: authorized keys: 2 added, 0 removed"
    );
    assert_eq!(machine.0.read_system(KEYS), format!("{one}\n{two}\n"));
    for (path, mode) in [("/home/anna/.ssh", 0o700), (KEYS, 0o600)] {
        let meta = fs::metadata(machine.0.system(path)).unwrap();
        assert_eq!((meta.uid(), meta.permissions().mode() & 0o7777), (1500, mode));
    }

    machine.0.put_system(KEYS, &format!("{own}\n{one}"));
    machine.apply(&rule);
    assert_eq!(machine.0.read_system(KEYS), format!("{own}\n{one}\n{two}\n"));
    machine.apply(&format!("{rule} purgekeys=true"));
    assert_eq!(machine.0.read_system(KEYS), format!("{one}\n{two}\n"));
}

#[test]
fn mistakes_change_nothing() {
    let Some(machine) = Machine::new() else { return };
    let key = machine.key("one", "ed25519");
    machine.apply(&format!("anna sshkey=\"{key}\""));
    let before = machine.files();
    for (rule, why) in [
        ("root state=absent", "user ID 0"),
        ("root state=locked", "user ID 0"),
        ("\"-r\"", "invalid user name"),
        ("$(undefined)", "invalid user name"),
        ("anna shell=/bin/typo", "shell /bin/typo does not exist"),
        ("anna comment=\"a:b\"", "invalid value for comment"),
        ("bert groups=777", "group '777' does not exist"),
        ("anna password=secret", "must be a password hash"),
        ("anna passwordfile=@T@/one", "invalid password hash"),
        ("bert uid=0", "useradd failed with status 4"),
        ("anna purgekeys=true sshkeyfile=@T@/absent", "T/absent: No such file"),
        ("anna purgekeys=true sshkeyfile=@T@/one", "T/one:1: invalid public key"),
        (&format!("anna purgekeys=true sshkey=\"{}\"", &key[..60]), "truncated"),
    ] {
        machine.refuses(rule, why);
        assert_eq!(machine.files(), before, "{rule}");
    }
}

#[test]
fn links_of_the_user_are_not_followed() {
    let Some(machine) = Machine::new() else { return };
    let key = machine.key("one", "ed25519");
    machine.apply("anna uid=1500");
    machine.0.put_system("/root/.ssh/authorized_keys", "# root's\n");
    let rule = format!("anna sshkey=\"{key}\"");
    let (directory, file) = (machine.0.system("/home/anna/.ssh"), machine.0.system(KEYS));
    let target = machine.0.system("/root/.ssh/authorized_keys");

    symlink(target.parent().unwrap(), &directory).unwrap();
    machine.refuses(&rule, ".ssh is a symbolic link");
    fs::remove_file(&directory).unwrap();
    fs::create_dir(&directory).unwrap();
    lchown(&directory, Some(1500), None).unwrap();
    symlink(&target, &file).unwrap();
    machine.refuses(&rule, "authorized_keys is a symbolic link");
    fs::remove_file(&file).unwrap();
    fs::hard_link(&target, &file).unwrap();
    machine.refuses(&rule, "hard links");
    assert_eq!(fs::read_to_string(target).unwrap(), "# root's\n");
}

#[test]
fn named_groups_are_created() {
    let Some(machine) = Machine::new() else { return };
    let made = machine.apply("anna group=web groups=ops\nbert groups=ops\nstaff");
    assert_eq!(made.len(), 3, "{made:?}");
    assert_eq!(machine.entry("/etc/group", "ops")[3], "anna,bert");
    assert_eq!(
        machine.entry("/etc/passwd", "anna")[3],
        machine.entry("/etc/group", "web")[2]
    );
    assert_eq!(machine.entry("/etc/passwd", "staff")[3], "50");
}

#[test]
fn missing_password_does_not_age() {
    let Some(machine) = Machine::new() else { return };
    machine.0.put_system("/etc/login.defs", "PASS_MAX_DAYS 60\n");
    machine.apply("anna");
    assert_eq!(machine.entry("/etc/shadow", "anna")[4], "");
}

#[test]
fn conflicting_rules_are_reported_and_do_not_alternate() {
    let Some(machine) = Machine::new() else { return };
    let [one, two, old] = ["one", "two", "old"].map(|name| machine.key(name, "ed25519"));
    machine.apply(&format!("anna shell=/bin/sh sshkey=\"{old}\""));
    let keys = format!("anna sshkey=\"{one}\" purgekeys=true\nanna sshkey=\"{two}\"");
    machine.refuses(&keys, "conflicts with the rule at");
    assert_eq!(machine.0.read_system(KEYS), format!("{one}\n{two}\n"));
    let before = machine.files();
    let lint = |rules: &str| {
        let said = machine.run(&["-p", "--lint"], rules);
        format!("{}{}", said.out.concat(), said.err).contains("conflicts with the rule at")
    };
    for rules in [
        &keys,
        "anna shell=/bin/bash\nanna shell=/bin/sh",
        "anna groups=adm purgegroups=true\nanna groups=staff",
        "bert\nbert state=absent",
    ] {
        machine.refuses(rules, "conflicts with the rule at");
        assert!(lint(rules), "{rules}");
        assert_eq!(machine.files(), before, "{rules}");
    }
    let exclusive = "linux:: anna shell=/bin/sh\n!linux:: anna shell=/bin/bash";
    assert!(machine.apply(exclusive).is_empty() && !lint(exclusive));

    machine.refuses("anna state=locked\nanna state=present", "state= differs");
    assert_eq!(machine.login().1, "1");
}

#[test]
fn closed_accounts_lose_their_keys() {
    let Some(machine) = Machine::new() else { return };
    let key = machine.key("one", "ed25519");
    for state in ["locked", "absent"] {
        machine.apply(&format!("anna state=present sshkey=\"{key}\""));
        machine.apply(&format!("anna state={state} purgekeys=true"));
        assert_eq!(machine.0.read_system(KEYS), "");
    }
}
