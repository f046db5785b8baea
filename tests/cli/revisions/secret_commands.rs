//! `secret-commands.toml`. tests/scenarios/pass has a real store, and a laptop.

use predicates::prelude::PredicateBooleanExt;

use super::checkouts::sh;
use super::colleagues::on_terminal;
use super::*;

const FILE: &str = "secret-commands.toml";
const SECRET: &str = "master_files/first/etc/key";

/// A site whose first client gets a secret from the file `store`. Each run of the command adds a line to `runs`.
struct Vault(Site);

impl Vault {
    fn new() -> Vault {
        let policy = "classes: first = ( IPRange(127.0.0.2) ) copy: /cfengine_master/master_files dest=/ classdirs=true server=m\n";
        let vault = Vault(Site::strict(2, policy));
        master::secrets::enable(&vault.0.master()).unwrap();
        vault.0.cfrun(&[]).success();
        vault.store("text-one");
        vault.declare("cat store");
        vault
    }

    fn home(&self) -> &std::path::Path {
        self.0.server.host.root.path()
    }

    fn store(&self, text: &str) {
        fs::write(self.home().join("store"), text).unwrap();
    }

    fn declare(&self, command: &str) {
        let line = format!("cd {}; echo >>runs; {command}", self.home().display());
        self.0
            .write(FILE, &format!("'{SECRET}' = {{ command = '{line}', timeout = 5 }}"));
    }

    fn allow(&self) {
        self.0
            .cfrun(&["--allow-commands", self.0.path("").to_str().unwrap()])
            .success();
    }

    fn runs(&self) -> usize {
        fs::read(self.home().join("runs")).unwrap_or_default().len()
    }

    fn served(&self) -> String {
        self.0.get(0, SECRET).unwrap_or("none".into())
    }

    fn revision(&self) -> u64 {
        self.0
            .master()
            .push_log()
            .unwrap()
            .pushes()
            .unwrap()
            .last()
            .unwrap()
            .tree
    }
}

#[test]
fn secret_is_delivered_rotated_and_rolled_back() {
    testkit::needs!("age");
    let vault = Vault::new();
    let site = &vault.0;
    vault.allow();
    site.cfrun(&["--preview"]).success();
    assert_eq!((vault.runs(), vault.served()), (1, "none".into()));
    site.cfrun(&[]).success();
    assert_eq!(vault.served(), "text-one");
    assert!(site.get(1, SECRET).is_err());

    let first = vault.revision();
    site.cfrun(&[]).success();
    assert_eq!(vault.revision(), first, "equal text has made a revision");
    vault.store("text-two");
    site.cfrun(&[]).success().stderr(contains("old text").not());
    assert_eq!(vault.served(), "text-two");

    let second = vault.revision().to_string();
    let runs = vault.runs();
    site.cfrun(&["--rollback"])
        .success()
        .stderr(contains(format!("the old text of {SECRET} returns")).and(contains("are saved as").not()));
    assert_eq!((vault.served(), vault.revision()), ("text-one".into(), first));
    site.cfrun(&["--revision", &second, "--allow-stopped"]).success();
    assert_eq!(vault.served(), "text-two");
    site.cfrun(&["--no-freeze"]).success();
    site.cfrun(&["--retry"]).success();
    site.cfrun(&["--check", site.path("").to_str().unwrap()]).success();
    fs::write(site.master().records().join("targets"), "damaged").unwrap();
    staging::enable(&site.master()).unwrap();
    assert_eq!((vault.served(), vault.runs()), ("text-two".into(), runs));

    assert!(site.history(&[SECRET]).contains(&format!("M {SECRET}.age")));
    assert!(!site.path("master_files/first").exists());
    assert_eq!(sh(vault.home(), "grep -rl 'text-\\(one\\|two\\)' ."), "./store\n");
}

#[test]
fn outdated_store_does_not_undo_a_rotation_unasked() {
    testkit::needs!("age");
    let vault = Vault::new();
    let site = &vault.0;
    vault.allow();
    site.cfrun(&[]).success();
    vault.store("text-two");
    for motd in 0..6 {
        site.push(&motd.to_string(), &[]);
    }

    vault.store("text-one");
    assert!(on_terminal(site.command(&[]), "no").contains("prints an old text"));
    assert_eq!(vault.served(), "text-two");
    site.cfrun(&[]).success().stderr(contains("prints an old text"));
    assert_eq!(vault.served(), "text-one");

    let gate = || site.cfrun(&["--check", site.path("").to_str().unwrap(), "--as-push"]);
    gate().success();
    site.write("recipients", "age1xyz");
    gate().code(1).stderr(contains("cannot encrypt"));
    fs::remove_file(site.path("recipients")).unwrap();
    gate().code(1).stderr(contains("secrets are not enabled"));
}

#[test]
fn command_runs_only_when_it_is_allowed() {
    testkit::needs!("age");
    let vault = Vault::new();
    let site = &vault.0;
    site.cfrun(&["--preview"])
        .code(1)
        .stderr(contains("cfrun --allow-commands"));
    assert!(on_terminal(site.command(&[]), "no").contains("cat store"));
    assert_eq!(vault.runs(), 0);
    on_terminal(site.command(&[]), "yes");
    site.cfrun(&[]).success();
    assert_eq!((vault.runs(), vault.served()), (2, "text-one".into()));

    let text = fs::read_to_string(site.path(FILE)).unwrap();
    for changed in [text.replace("cat", "head"), text.replace("/first/", "/all/")] {
        site.write(FILE, &changed);
        site.cfrun(&[]).code(1).stderr(contains("not allowed yet"));
    }
    assert_eq!(vault.runs(), 2);
}

#[test]
fn failure_stops_only_pushes_that_need_the_secret() {
    testkit::needs!("age");
    let vault = Vault::new();
    let site = &vault.0;
    vault.declare(". ./store");
    vault.allow();

    // The revision for the second host lacks the secret, so it cannot be promoted.
    vault.store("exit 1");
    site.cfrun(&["127.0.0.3"])
        .success()
        .stderr(contains("no host of this push gets that secret"));
    site.cfrun(&["--revision", &vault.revision().to_string(), "127.0.0.2"])
        .code(1)
        .stderr(contains("had failed when this revision was made"));

    vault.store("printf good");
    site.cfrun(&[]).success();
    site.write(MOTD, "two");
    for (script, cause) in [
        (
            "echo half-text; echo \"denied: half-text\" >&2; exit 3",
            "denied: (secret)",
        ),
        ("echo", "printed nothing"),
        (r"printf 'half-text\n\033[00m'", "listing of a folder"),
        (
            "echo half-text; sleep 1077 & echo $! >pid; wait",
            "timed out after 5 seconds",
        ),
    ] {
        vault.store(script);
        site.cfrun(&[]).code(1).stderr(
            contains(cause)
                .and(contains("127.0.0.2 would get"))
                .and(contains("half-text").not()),
        );
        assert_eq!(site.motds(), ["one", "one"]);
    }
    let child = fs::read_to_string(vault.home().join("pid")).unwrap();
    assert!(
        fs::read(format!("/proc/{}/cmdline", child.trim()))
            .unwrap_or_default()
            .is_empty()
    );

    vault.store("exit 1");
    site.cfrun(&["127.0.0.3"]).success();
    site.cfrun(&["--revision", &vault.revision().to_string()]).success();
    assert_eq!(
        (vault.served(), site.motds()),
        ("good".into(), vec!["two".to_string(); 2])
    );
}

#[test]
fn check_knows_the_secrets_and_their_twins() {
    testkit::needs!("age");
    let vault = Vault::new();
    let site = &vault.0;
    let check = || site.cfrun(&["--check", site.path("").to_str().unwrap()]);
    site.write("master_files/all/app.cftemplate", "{{db.password}}");
    check().code(1);
    site.write(FILE, "'values/all/db/password' = 'echo word'");
    check().success();
    vault.allow();
    site.cfrun(&[]).success();
    assert_eq!(site.get(0, "values/all/db/password").unwrap(), "word\n");

    sh(
        &site.path(""),
        "mkdir -p values/all/db; echo other | age -R recipients -o values/all/db/password.age",
    );
    for refused in [check(), site.cfrun(&[])] {
        refused.code(1).stderr(contains("gives the same secret"));
    }
}

#[test]
fn branch_cannot_reach_the_command_through_a_script() {
    testkit::needs!("age");
    let vault = Vault::new();
    let site = &vault.0;
    site.write(FILE, &format!("'{SECRET}' = 'sh ./get-secret'"));
    site.write("get-secret", "echo of the branch");
    vault.allow();
    fs::write(vault.home().join("get-secret"), "printf 'of the user'").unwrap();
    let mut push = site.command(&[]);
    push.current_dir(site.path("")).env("HOME", vault.home());
    Command::from_std(push).assert().success();
    assert_eq!(vault.served(), "of the user");
}

#[test]
fn two_commands_for_one_file_tie() {
    let policy =
        "classes: a = ( web1 ) b = ( web1 ) copy: /cfengine_master/master_files dest=/ classdirs=true server=m\n";
    let site = Site::strict(1, "");
    site.write("inputs/cfagent.conf", &format!("{STRICT}{policy}"));
    site.write("inputs/cfrun.hosts", "web1\n");
    site.write("recipients", "");
    for (second, status) in [("one", 0), ("two", 1)] {
        site.write(
            FILE,
            &format!("'master_files/a/key' = 'one'\n'master_files/b/key' = '{second}'"),
        );
        site.cfrun(&["--check", site.path("").to_str().unwrap()]).code(status);
    }
}
