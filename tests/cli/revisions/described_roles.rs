//! Roles with a `role.toml`, from the push to the disks of real agents.

use predicates::prelude::PredicateBooleanExt;

use super::agents::CONTROL;
use super::*;

const FIRST: &str = "127.0.0.2";
const DESCRIPTION: &str = "roles/app/role.toml";
const RULES: &str = "roles/app/role.cf";
const VALUES: &str = "values/all.toml";
const CONF: &str = "etc/app/app.conf";
const REFUSED: &str = "the role app is refused";

/// A strict site whose two hosts have the roles `app` and `other`. They copy the golden files to the directory `disk` of their roots.
pub(super) struct RoleSite {
    pub site: Site,
    _turn: fs::File,
}

impl RoleSite {
    /// The hosts have run once, without roles.
    pub fn new() -> Option<RoleSite> {
        let (_turn, site) = agents::site()?;
        let site = RoleSite { site, _turn };
        site.set_policy("");
        site.write(VALUES, "");
        site.push(&[]).success();

        site.set_policy("classes: app = ( any ) other = ( any )");
        site.write(DESCRIPTION, "version = '1'");
        site.write(RULES, "directories: $(root)/disk/made");
        site.write(&format!("roles/app/files/{CONF}"), "of the role");
        site.write("roles/other/role.cf", "classes: with_app = ( ClassMatch(app) )");
        site.write(
            "roles/other/files/etc/other.cftemplate",
            "{{#if with_app}}with{{else}}without{{/if}} app",
        );
        Some(site)
    }

    pub fn set_policy(&self, text: &str) {
        let golden = self.site.path("master_files");
        let policy = format!(
            "{STRICT}{CONTROL}\n policyhost = ( {SERVER} )\n master_files = ( {} )\n Repository = ( $(root)/repository )\n\
             copy: $(master_files) dest=$(root)/disk classdirs=true server={SERVER}\n{text}\n",
            golden.display()
        );
        self.write("inputs/cfagent.conf", &policy);
    }

    pub fn write(&self, path: &str, text: &str) {
        self.site.write(path, text);
    }

    /// Pushes to the first host.
    pub fn push(&self, args: &[&str]) -> Assert {
        self.site.cfrun(&[args, &["--exit-status", FIRST]].concat())
    }

    pub fn root(&self) -> &std::path::Path {
        self.site.clients[0].host.root.path()
    }

    pub fn path(&self, path: &str) -> PathBuf {
        self.root().join("disk").join(path)
    }

    pub fn by_hand(&self, path: &str, text: &str) {
        self.site.clients[0].host.write(&format!("disk/{path}"), text);
    }

    pub fn on_disk(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap_or("none".into())
    }

    /// Runs a tool on the first host, as a schedule or an administrator would.
    pub fn agent(&self, args: &[&str]) -> Assert {
        Command::new(assert_cmd::cargo::cargo_bin!("cfagent"))
            .env("DSAU_ROOT", self.root())
            .env("ADDRESS", FIRST)
            .args(args)
            .assert()
    }

    pub fn scheduled_run(&self) -> Assert {
        self.agent(&["--force-net-copy", "--no-splay", "--exit-status"])
    }

    pub fn fleet(&self) -> String {
        let mut cfshow = Command::new(assert_cmd::cargo::cargo_bin!("cfshow"));
        let output = cfshow
            .env("DSAU_ROOT", self.site.server.host.root.path())
            .args(["--fleet", FIRST]);
        said(&output.assert())
    }
}

pub(super) fn said(assert: &Assert) -> String {
    let output = assert.get_output();
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into()
}

#[track_caller]
fn fails_with(assert: Assert, texts: &[&str]) {
    let said = said(&assert.failure());
    assert!(texts.iter().all(|text| said.contains(text)), "{texts:?}\n{said}");
}

#[test]
fn takeover_needs_consent() {
    let Some(site) = RoleSite::new() else { return };
    site.by_hand(CONF, "by hand");
    let named = [REFUSED, CONF, "app.takeover = true"];
    let records = || fs::read(site.site.clients[0].host.paths().state().join("classdirs/progress")).ok();

    let before = records();
    fails_with(site.push(&["--preview"]), &named[1..]);
    assert_eq!(records(), before);
    fails_with(site.site.cfrun(&["--batch", "1"]), &named[1..]);
    assert!(site.site.calls(1).is_empty());

    fails_with(site.push(&["--allow-stopped"]), &named[1..]);
    assert_eq!(
        [CONF, "etc/other"].map(|path| site.on_disk(path)),
        ["by hand", "without app"]
    );
    assert!(!site.path("made").exists());
    for _ in 0..2 {
        fails_with(site.scheduled_run(), &named);
    }
    assert!(site.fleet().contains(CONF), "{}", site.fleet());

    site.write(VALUES, "app.takeover = true");
    site.push(&[]).success();
    assert_eq!(
        [CONF, "etc/other"].map(|path| site.on_disk(path)),
        ["of the role", "with app"]
    );
    let backups = fs::read_dir(site.root().join("repository")).unwrap();
    assert!(
        backups
            .flatten()
            .any(|backup| fs::read(backup.path()).unwrap() == b"by hand")
    );

    site.write(VALUES, "");
    site.by_hand(CONF, "drift");
    site.push(&[]).success();
    assert_eq!(site.on_disk(CONF), "of the role");
}

#[test]
fn only_settings_of_the_host_count() {
    let Some(site) = RoleSite::new() else { return };
    let description = format!(
        "[[takeover]]\npaths = ['{0}/etc/app/*.d']\nlines = '^port'\nstock = ['^port 1$']\n\
         [[takeover]]\ncommand = 'echo warning >&2; cat {0}/$app_probe'",
        site.root().join("disk").display()
    );
    site.write(DESCRIPTION, &format!("[values.probe]\n{description}"));
    site.write("roles/app/defaults.toml", "probe = 'probe'\nport = 80");
    site.write(RULES, "copy: $(role)/templates/port.cftemplate dest=$(root)/disk/port");
    site.write("roles/app/templates/port.cftemplate", "{{app.port}}");
    site.write("roles/app/files/etc/overridden", "of the role");
    site.write("master_files/all/etc/overridden", "of the site");

    let harmless = [
        (CONF, "# a comment\n\n"),
        ("etc/app/a.d", "user me\nport 1\n"),
        ("etc/overridden", "by hand"),
        ("port", "80"),
        ("probe", ""),
    ];
    for (path, text) in harmless {
        site.by_hand(path, text);
    }
    site.push(&["--preview"]).success();

    for (path, text, named) in [
        ("etc/app/a.d", "port 2", "etc/app/a.d"),
        ("port", "81", "disk/port"),
        ("probe", "/etc/ufw: it is active", "/etc/ufw: it is active"),
    ] {
        let harmless = site.on_disk(path);
        site.by_hand(path, text);
        fails_with(site.push(&["--preview"]), &[named]);
        site.by_hand(path, &harmless);
    }
    fs::remove_file(site.path("probe")).unwrap();
    fails_with(site.push(&["--preview"]), &["has failed", "No such file"]);
}

#[test]
fn refused_role_changes_and_removes_nothing() {
    let Some(site) = RoleSite::new() else { return };
    let groups = "classes: app = ( any ) other = ( any )";
    site.write("roles/app/files/etc/app/old", "old");
    site.write("master_files/app/etc/of_group", "one");
    site.write("master_files/app/etc/dropped", "one");
    site.write("master_files/all/etc/moved", "one");
    site.push(&[]).success();

    site.write(
        DESCRIPTION,
        "[systems]\ntested = ['slackware_1']\nreason = 'it needs a floppy disk'",
    );
    site.write(RULES, "directories: $(root)/disk/$(app.name)");
    site.write("roles/app/defaults.slackware_1.toml", "name = 'x'");
    for path in [
        "roles/app/files/etc/app/old",
        "master_files/app/etc/dropped",
        "master_files/all/etc/moved",
    ] {
        fs::remove_file(site.site.path(path)).unwrap();
    }
    for path in [
        &format!("master_files/all/{CONF}"),
        "roles/app/files/etc/moved",
        "master_files/app/etc/of_group",
        MOTD,
    ] {
        site.write(path, "two");
    }
    site.write("inputs/cf.app", "directories: $(root)/disk/imported");
    site.set_policy(&format!(
        "{groups}\nimport: app:: cf.app\ndirectories: app:: $(root)/disk/with\n !app:: $(root)/disk/without\n app|other:: $(root)/disk/either"
    ));
    fails_with(
        site.push(&[]),
        &["does not support", "floppy disk", "app.allow_system = "],
    );

    let files = [
        CONF,
        "etc/app/old",
        "etc/of_group",
        "etc/dropped",
        "etc/moved",
        "etc/other",
        "motd",
    ];
    let on_disk = || files.map(|path| site.on_disk(path));
    assert_eq!(
        on_disk(),
        ["of the role", "old", "one", "one", "one", "with app", "two"]
    );
    let made = || ["with", "without", "imported", "either"].map(|path| site.path(path).exists());
    assert_eq!(made(), [false, false, false, true]);

    site.write(VALUES, "app.allow_system = ['linux']\napp.name = 'y'");
    site.push(&[]).success();
    assert_eq!(on_disk(), ["two", "none", "two", "none", "two", "with app", "two"]);
    assert_eq!(made(), [true, false, true, true]);
}

#[test]
fn host_checks_its_values_too() {
    let Some(site) = RoleSite::new() else { return };
    site.write(
        DESCRIPTION,
        "[values.port]\ntype = 'integer'\nmeaning = 'the port for HTTP'",
    );
    site.write(VALUES, "\napp.port = 'http'");
    let named = [REFUSED, "all.toml:2: app.port (the port for HTTP) must be an integer"];
    fails_with(site.push(&["--no-check"]), &named);
    assert_eq!(
        [CONF, "etc/other"].map(|path| site.on_disk(path)),
        ["none", "without app"]
    );
    fails_with(site.site.cfrun(&["--no-check", "--batch", "1"]), &named);
    assert!(
        site.site.calls(1).is_empty(),
        "a known refusal has not stopped the rollout"
    );
}

#[test]
fn service_of_a_refused_role_is_left_alone() {
    let Some(site) = RoleSite::new() else { return };
    site.by_hand(CONF, "by hand");
    site.write(
        RULES,
        "services: dsau-test-app watch=$(root)/disk/etc/app health=/bin/false",
    );
    site.write("master_files/all/etc/app/drop-in", "of the site");
    let said = said(&site.push(&[]).failure());
    assert!(said.contains(REFUSED) && !said.contains("dsau-test-app"), "{said}");
    assert_eq!(site.on_disk("etc/app/drop-in"), "none");
    site.agent(&["--health"]).success();
}

#[test]
fn host_with_the_role_is_not_asked() {
    let Some(site) = RoleSite::new() else { return };
    fs::remove_file(site.site.path(DESCRIPTION)).unwrap();
    site.push(&[]).success();
    // Version 0.6.0 keeps no list of the roles.
    let progress = site.site.clients[0].host.paths().state().join("classdirs");
    dsau::state::Store::open(&progress).unwrap().remove("progress").unwrap();

    site.by_hand(CONF, "drift");
    site.write(DESCRIPTION, "version = '2'");
    site.push(&["--preview"]).success();
    site.push(&[]).success();
    assert_eq!(site.on_disk(CONF), "of the role");
}

#[test]
fn rollback_and_departure_bring_the_question_back() {
    let Some(site) = RoleSite::new() else { return };
    site.by_hand(CONF, "by hand");
    site.write(VALUES, "app.takeover = true");
    site.write(RULES, "shellcommands: \"/bin/false\"");
    site.push(&["--batch", "1"]).failure();
    assert_eq!(site.on_disk(CONF), "by hand");

    site.write(VALUES, "");
    site.write(RULES, "");
    fails_with(site.push(&["--batch", "1"]), &[CONF]);

    site.write(VALUES, "app.takeover = true");
    site.push(&["--batch", "1"]).success();
    site.write(VALUES, "");
    let [away, back] =
        ["IPRange(127.0.0.3)", "any"].map(|members| format!("classes: app = ( {members} ) other = ( any )"));
    for (text, succeeds) in [("of the role", true), ("edited", false)] {
        site.set_policy(&away);
        site.push(&["--allow-deletions"]).success();
        site.by_hand(CONF, text);
        site.write(&format!("roles/app/files/{CONF}"), &format!("after {text}"));
        site.set_policy(&back);
        assert_eq!(site.push(&[]).get_output().status.success(), succeeds, "{text}");
    }
}

#[test]
fn files_of_a_failed_attempt_do_not_count() {
    let Some(site) = RoleSite::new() else { return };
    let generated = site.path("generated");
    site.write(
        DESCRIPTION,
        &format!("[[takeover]]\npaths = ['{}']", generated.display()),
    );
    let install = format!("shellcommands: \"/bin/echo setting >{}\"", generated.display());
    site.write(RULES, &format!("{install}\n \"/bin/false\""));
    site.push(&["--batch", "1"]).failure();
    assert_eq!(site.on_disk("generated"), "setting\n");

    site.write(RULES, "");
    site.push(&["--preview"]).success();
    site.by_hand("generated", "edited");
    fails_with(site.push(&["--preview"]), &["disk/generated"]);
}

#[test]
fn killed_first_run_is_continued() {
    let Some(site) = RoleSite::new() else { return };
    let half = site.path("half");
    site.write(DESCRIPTION, &format!("[[takeover]]\npaths = ['{}']", half.display()));
    // The shell is a child of the agent.
    let kill = format!(
        "/usr/bin/test -e {0} || {{ /bin/echo setting >{0}; kill -9 $PPID; }}",
        half.display()
    );
    site.write(RULES, &format!("shellcommands: \"{kill}\""));
    site.push(&[]).failure();
    assert_eq!(site.on_disk("half"), "setting\n");
    site.scheduled_run().success();
}

#[test]
fn role_lists_what_it_leaves_behind() {
    let Some(site) = RoleSite::new() else { return };
    let command = format!(
        "users=$(cat {}) && echo \"$users\" | grep -vxF \"$app_users\" | sed \"s/^/user /\"",
        site.path("users").display()
    );
    site.write(
        DESCRIPTION,
        &format!("[values.users]\n[[left_behind]]\ncommand = '{command}'\nreason = 'it is not in the values'"),
    );
    site.by_hand("users", "ann\nbob\n");
    site.write(VALUES, "app.users = ['ann', 'bob']");
    assert!(!said(&site.push(&[]).success()).contains("left behind"));

    let line = "user bob: it is not in the values";
    site.write(VALUES, "app.users = ['ann']");
    for args in [&["--preview"][..], &[]] {
        let said = said(&site.push(args).success());
        assert!(said.contains(line) && !said.contains("user ann"), "{said}");
    }
    fs::remove_file(site.path("users")).unwrap();
    site.push(&[]).success();
    assert!(site.fleet().contains(line), "{}", site.fleet());

    site.by_hand("users", "ann\nbob\n");
    site.agent(&["--dismiss"]).success();
    site.scheduled_run().success();
    site.agent(&["--leftovers"]).stdout(contains("bob").not());
}

#[test]
fn former_role_lists_what_goes_on() {
    let Some(site) = RoleSite::new() else { return };
    let command = format!("cat {}", site.path("jobs").display());
    site.write(
        DESCRIPTION,
        &format!("[[after_leaving]]\ncommand = '{command}'\nreason = 'it goes on'"),
    );
    site.by_hand("jobs", "reboot\n");
    let line = "reboot: it goes on";
    assert!(!said(&site.push(&[]).success()).contains(line));

    site.set_policy("classes: other = ( any )");
    for args in [&["--preview"][..], &[]] {
        let said = said(&site.push(args).success());
        assert!(said.contains(line), "{said}");
    }
    site.scheduled_run().success();
    site.agent(&["--leftovers"]).stdout(contains(line));

    site.push(&["--rollback"]).success();
    site.agent(&["--leftovers"]).stdout(contains(line).not());
    site.set_policy("classes: other = ( any ) # again");
    fs::remove_file(site.path("jobs")).unwrap();
    assert!(said(&site.push(&[]).success()).contains("the former role app: its command has failed"));

    // Once the command has found nothing, it is forgotten.
    for jobs in ["", "reboot\n"] {
        site.by_hand("jobs", jobs);
        site.scheduled_run().success();
        site.agent(&["--leftovers"])
            .stdout(contains("role app").not().and(contains(line).not()));
    }
}

#[test]
fn rule_that_is_switched_off_loses_its_file() {
    let Some(site) = RoleSite::new() else { return };
    site.write("roles/app/forward", "text");
    let source = site.site.path("roles/app/forward");
    let rule = format!(
        "copy: {} dest=$(root)/disk/forward server={SERVER} when=app.target",
        source.display()
    );
    site.write(RULES, &rule);
    for (values, expected) in [("app.target = 'x'", "text"), ("app.target = ''", "none")] {
        site.write(VALUES, values);
        site.push(&[]).success();
        assert_eq!(site.on_disk("forward"), expected);
    }
    site.push(&["--rollback"]).success();
    assert_eq!(site.on_disk("forward"), "text");
}

#[test]
fn failed_formula_holds_the_templates() {
    let Some(site) = RoleSite::new() else { return };
    let template = "roles/app/files/etc/limit.cftemplate";
    site.write(template, "limit 512");
    site.push(&[]).success();
    site.write(
        VALUES,
        "heap = { dsau_derive = '{{dsau_cpus}}m' }\nlimit = { dsau_derive = '{{mul heap 2}}' }",
    );
    site.write(template, "{{#if limit}}limit {{limit}}{{else}}unlimited{{/if}}");
    site.push(&[]).failure();
    assert_eq!(site.on_disk("etc/limit"), "limit 512");
}

#[test]
fn refused_file_is_not_listed_as_changed() {
    let Some(site) = RoleSite::new() else { return };
    site.write("roles/app/text", "new\n");
    site.by_hand("refused", "old\n");
    site.write(VALUES, "app.takeover = true");
    let source = site.site.path("roles/app/text");
    let copy = |name, command| {
        let source = source.display();
        format!("copy: {source} dest=$(root)/disk/{name} server={SERVER} type=checksum validate=\"{command} %s\"\n")
    };
    site.write(
        RULES,
        &(copy("refused", "grep -q never") + &copy("accepted", "grep -q new")),
    );
    let pushed = site.push(&["--changes"]).failure();
    pushed.stdout(contains("accepted: c").and(contains("refused: content updated").not()));
    assert_eq!([site.on_disk("refused"), site.on_disk("accepted")], ["old\n", "new\n"]);
}
