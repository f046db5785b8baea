//! `cfrole` in a small site, with a library of its own below `DSAU_ROOT`.

mod git;
mod io_faults;
mod library;
mod notice;
mod update;

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use assert_cmd::assert::{Assert, OutputAssertExt};
use predicates::str::contains;
use serde_json::{Value, json};

use support::output::{out, words};

const LIBRARY: &str = "opt/dsau/share/roles";

/// Version 1.0 of the role `web` in the library, and a site without roles.
const SETUP: &str = r#"
mkdir -p inputs $LIBRARY/web/files/etc/old $LIBRARY/web/files/usr/bin
echo 'classes: any:: web = ( one )' >inputs/cfagent.conf
cd $LIBRARY/web
echo '# rules' >role.cf
echo 'The web.' >README.md
printf 'port = 80\nlog.level = "info"\n' >defaults.toml
echo 'port = 81' >defaults.debian_13.toml
echo 'listen {{web.port}}' >files/etc/old/web.conf.cftemplate
echo '#!/bin/sh' >files/usr/bin/health
chmod 755 files/usr/bin/health
cat >role.toml <<'END'
version = "1.0"
summary = "a web server"
systems = { tested = ["debian_12"], expected = ["ubuntu_24_04"] }
values.port = { type = "integer", min = 1, max = 65535, meaning = "the port for HTTP" }
values.admin = { type = "string", required = true, meaning = "the address for complaints" }
values."sites.*.mode" = { type = "string", required = true, choices = ["on", "off"] }
END"#;

/// Turns the role in the current directory into version 2.0, which renames a file and its directory.
const RELEASE: &str = "sed -i 's/1.0/2.0/' role.toml; mv files/etc/old files/etc/new; echo '# more' >>role.cf";

struct Workspace(tempfile::TempDir);

impl Workspace {
    fn new() -> Workspace {
        let workspace = Workspace(tempfile::tempdir().unwrap());
        fs::create_dir(workspace.path("")).unwrap();
        workspace.sh(SETUP);
        workspace
    }

    /// The site has version 1.0, and the library has 2.0.
    fn outdated() -> Workspace {
        let workspace = Workspace::new();
        workspace.cfrole("add web").success();
        workspace.release();
        workspace
    }

    fn release(&self) {
        self.sh(&format!("cd $LIBRARY/web; {RELEASE}"));
    }

    fn root(&self) -> &Path {
        self.0.path()
    }

    /// A path in the site.
    fn path(&self, path: &str) -> PathBuf {
        self.root().join("site").join(path)
    }

    fn prepare(&self, mut command: Command) -> Command {
        command.current_dir(self.path("")).env("DSAU_ROOT", self.root());
        command.env("HOME", self.root()).env_remove("SUDO_USER");
        command.env("LIBRARY", self.root().join(LIBRARY));
        command.env("PROJECT", support::project());
        for who in ["AUTHOR", "COMMITTER"] {
            command.env(format!("GIT_{who}_NAME"), "test");
            command.env(format!("GIT_{who}_EMAIL"), "test@example.com");
        }
        command
    }

    /// Runs a script in the site, and returns its output.
    #[track_caller]
    fn sh(&self, script: &str) -> String {
        let mut shell = self.prepare(Command::new("sh"));
        shell.arg("-ec").arg(format!("umask 022; {script}"));
        out(shell
            .assert()
            .append_context("script", script.to_string())
            .success()
            .get_output())
    }

    fn command(&self, args: &str) -> Command {
        let mut command = self.prepare(Command::new(env!("CARGO_BIN_EXE_cfrole")));
        command.args(args.split_whitespace());
        command
    }

    fn cfrole(&self, args: &str) -> Assert {
        self.command(args).assert()
    }

    /// The line of `cfrole list --json` for a role.
    #[track_caller]
    fn listed(&self, name: &str) -> Value {
        out(self.cfrole("list --json").success().get_output())
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap())
            .find(|role| role["name"] == name)
            .unwrap()
    }

    #[track_caller]
    fn state(&self, name: &str) -> String {
        self.listed(name)["state"].as_str().unwrap().into()
    }

    /// The names, modes and contents of all that a directory has.
    fn snapshot(&self, dir: &str) -> String {
        self.sh(&format!(
            "cd {dir}; find . -printf '%p %y %m %l\\n' | sort; find . -type f -exec cksum {{}} + | sort"
        ))
    }

    #[track_caller]
    fn assert_equals_library(&self) {
        self.sh("diff -r -x .cfrole $LIBRARY/web roles/web; test -x roles/web/files/usr/bin/health");
    }
}

#[test]
fn add_copies_and_advises() {
    let workspace = Workspace::new();
    workspace
        .cfrole("add web")
        .success()
        .stdout("web: added 1.0 from library as roles/web\n")
        .stderr(
            "  hint: give hosts the role with this line in inputs/cf.main: classes: any:: web = ( HOST... )
  hint: web.admin is required: the address for complaints
  hint: 'cfrole show web' lists its values; set them in values/web.toml, and passwords as secrets, see cfvalues(5)\n",
        );
    workspace.assert_equals_library();
    workspace
        .cfrole("add web")
        .success()
        .stdout("web: already in roles/web\n");
}

#[test]
fn add_overwrites_nothing() {
    let workspace = Workspace::new();
    workspace
        .cfrole("add web webb")
        .code(1)
        .stderr(contains("did you mean 'web'"));
    workspace.cfrole("add ../roles/web").code(2);
    assert!(!workspace.path("roles").exists());

    // The empty directory stands for a submodule that is not checked out.
    for existing in [
        "mkdir web",
        "mkdir web; echo mine >web/role.cf",
        "ln -s gone web",
        "touch web",
    ] {
        workspace.sh(&format!("rm -rf roles; mkdir roles; cd roles; {existing}"));
        let before = workspace.snapshot("roles");
        workspace
            .cfrole("add web")
            .code(1)
            .stderr(contains("roles/web already exists"));
        assert_eq!(workspace.snapshot("roles"), before);
    }
}

#[test]
fn list_tells_the_kinds_of_roles() {
    let workspace = Workspace::new();
    assert_eq!(workspace.state("web"), "available");
    workspace.sh(
        "mkdir -p roles/own roles/plain; touch roles/own/role.cf; ln -s $LIBRARY/web roles/linked
        cp -r $LIBRARY/web roles/; cp -r $LIBRARY/web roles/shop; cp -r $LIBRARY/web $LIBRARY/web.old1",
    );
    workspace.cfrole("list").success().stdout(
        "linked  link     1.0  -    library  a web server
own     own      -    -    -
shop    renamed  1.0  -    library  a web server
web     current  1.0  1.0  library  a web server\n",
    );
    let expected = json!({
        "name": "web", "state": "current", "version": "1.0", "library_version": "1.0", "source": "library",
        "ref": null, "path": null, "commit": null, "summary": "a web server",
    });
    assert_eq!(workspace.listed("web"), expected);
}

#[test]
fn show_has_types_defaults_and_meanings() {
    let workspace = Workspace::outdated();
    workspace.cfrole("show roles/web/").success().stdout(
        r#"Role:    web
Summary: a web server
Version: 1.0
Source:  library
State:   older
Systems: tested on debian_12; expected to work on ubuntu_24_04

web.port (integer; 1 to 65535; default 80; default 81 on debian_13)
    the port for HTTP
web.admin (string; required)
    the address for complaints
web.sites.*.mode (string; one of "on", "off"; required)
web.log (table; default {"level":"info"})
web.takeover (boolean; default false)
    the consent to replace settings that somebody has made on a host
web.allow_system (string or list)
    the classes of further systems on which the role may run
"#,
    );
    workspace
        .cfrole("show --library web")
        .success()
        .stdout(contains("Version: 2.0"));
    workspace.cfrole("show none").code(1);
    workspace.sh("mkdir roles/bare");
    workspace.cfrole("show bare").code(1).stderr(contains("role.cf"));
}

#[test]
fn diff_tells_edits_from_the_update() {
    let workspace = Workspace::new();
    workspace.cfrole("add web").success();
    workspace.cfrole("diff").success().stdout("");

    workspace.release();
    workspace.sh("cd roles/web; echo mine >>role.cf; rm README.md; chmod -x files/usr/bin/health");
    workspace.cfrole("diff --brief").code(1).stdout(
        "roles/web/README.md: removed locally
roles/web/files/etc/new/web.conf.cftemplate: added by the update
roles/web/files/etc/old/web.conf.cftemplate: removed by the update
roles/web/files/usr/bin/health: execute bit changed locally
roles/web/role.cf: changed locally, and also changed in the source
roles/web/role.toml: changed by the update\n",
    );
    workspace.cfrole("diff web").code(1).stdout(contains(
        "--- a/roles/web/role.cf\n+++ b/roles/web/role.cf\n@@ -1,2 +1,2 @@\n # rules\n-mine\n+# more\n",
    ));
    workspace.cfrole("diff web none").code(2);
    let full = fs::File::create("/dev/full").unwrap();
    workspace.command("diff").stdout(full).assert().code(2);
}

#[test]
fn site_is_found_upwards_or_on_the_master() {
    let workspace = Workspace::new();
    let from = |dir: &str, args: &str| workspace.command(args).current_dir(workspace.root().join(dir)).assert();
    from("site/inputs", "add web").success();
    workspace.assert_equals_library();
    from("", "-C site list").success().stdout(contains("current"));
    from("", "list --directory site/roles/web")
        .success()
        .stdout(contains("current"));
    from("", "list").success().stdout(contains("available"));
    from("", "add web").code(2).stderr(contains("not in a site"));

    // The agent's own copy of the policy is not a site.
    workspace.sh(
        "mkdir -p ../var/opt/dsau; cd ../var/opt/dsau; mkdir cfengine cfengine_master
        cp -r ../../../site/inputs cfengine; cp -r ../../../site/inputs cfengine_master",
    );
    from("", "-C opt add web").code(2);
    from("var/opt/dsau/cfengine", "add web")
        .success()
        .stdout(contains("cfengine_master/roles/web"));
    workspace.sh("cd ../var/opt/dsau; test -f cfengine_master/roles/web/role.cf; test ! -e cfengine/roles");
}

#[test]
fn root_leaves_a_clone_to_its_owner() {
    testkit::needs!("root");
    let workspace = Workspace::new();
    let program = Path::new(env!("CARGO_BIN_EXE_cfrole")).canonicalize().unwrap();
    workspace.sh(&format!(
        "chmod 755 ..; chown -R 65534:65534 .; ln '{0}' ../cfrole 2>/dev/null || cp '{0}' ../cfrole",
        program.display()
    ));
    workspace.cfrole("add web").success();
    assert_eq!(workspace.sh("find . ! -uid 65534"), "");

    workspace.release();
    let mut as_owner = workspace.prepare(Command::new(workspace.root().join("cfrole")));
    as_owner.uid(65534).gid(65534).arg("update").assert().success();
    workspace.assert_equals_library();
}

#[test]
fn built_in_library_stands_in_for_a_missing_one() {
    let workspace = Workspace::new();
    workspace.sh("rm -r $LIBRARY");
    let names = words(&workspace.sh("ls $PROJECT/share/roles"));
    workspace.cfrole(&format!("add {names}")).success();
    workspace.sh("diff -r -x '.*' $PROJECT/share/roles roles");
    assert_eq!(workspace.state("nginx"), "current");
}

#[test]
fn completion_has_commands_and_roles() {
    let mut dsau = Command::new(env!("CARGO_BIN_EXE_dsau"));
    let script = out(dsau
        .args(["--completion", "bash", "cfrole"])
        .assert()
        .success()
        .get_output());
    assert!(
        ["update", "--allow-older", " nginx "]
            .iter()
            .all(|word| script.contains(word))
    );
}
