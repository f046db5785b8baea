//! `cfrun --check` on a git clone of a small site, without privileges.

mod derived;
mod example;
mod findings;
mod mutations;
mod roles;

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use assert_cmd::assert::{Assert, OutputAssertExt};
use predicates::str::contains;

const SETUP: &str = r#"set -e
mkdir site; cd site; cp -r "$PROJECT/tests/data/nginx-site/." .
for name in cf.main update.conf cfagent.conf cfservd.conf; do
    "$CRENDER" -D POLICYHOST_NAME=m.example.com -D DEFAULT_CLIENT_DNS_DOMAIN=example.com -D CFSERVD_DOMAIN_LIST=*.example.com \
        -o inputs/$name "$PROJECT/share/templates/cfengine/$name.template"
done
echo 'copy: any:: $(master_files) dest=/ classdirs=true server=$(policyhost)
import: dsau_values:: cf.site' >>inputs/cf.main
printf '%s.example.com\n' lb web1 web2 >inputs/cfrun.hosts
age-keygen 2>/dev/null | age-keygen -y >recipients
mkdir values/web; echo hunter2 | age -R recipients -o values/web/db_password.age
git init -q; git add .; git -c user.name=test -c user.email=test@example.com commit -qm site
cd ..; git clone -q site clone; ln "$CFRUN" cfrun 2>/dev/null || cp "$CFRUN" cfrun; chmod 777 ."#;

struct Clone(tempfile::TempDir);

impl Clone {
    fn new() -> Clone {
        let top = tempfile::tempdir().unwrap();
        let program = |name: &str| assert_cmd::cargo::cargo_bin(name).canonicalize().unwrap();
        let mut setup = Command::new("sh");
        setup.args(["-c", SETUP]).current_dir(&top);
        setup.env("PROJECT", support::project()).env("CFRUN", program("dsau"));
        setup.env("CRENDER", env!("CARGO_BIN_EXE_crender")).assert().success();
        Clone(top)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("clone").join(name)
    }

    fn check(&self, args: &[&str]) -> Assert {
        let mut command = Command::new(self.0.path().join("cfrun"));
        if support::user().uid.is_root() {
            command.uid(65534).gid(65534);
        }
        command
            .current_dir(self.path(""))
            .args(["--check", "."])
            .args(args)
            .assert()
    }
}

#[test]
fn example_passes_and_is_explained() {
    testkit::needs!("age", "git");
    let clone = Clone::new();
    let text = "\u{feff}# On Windows\r\nvhosts.shop.max_body = \"50m\"\r\n";
    let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    fs::write(clone.path("values/web2.toml"), utf16).unwrap();
    clone.check(&[]).success().stderr("cfrun: no errors for 3 hosts\n");
    let explained = clone.check(&["--explain", "vhosts.shop.max_body", "web2"]).success();
    explained.stdout("50m   values/web2.toml:2, over 10m in values/web.toml:6\n");
    clone.check(&["-o", "../out"]).success();
    let read = |path: &str| fs::read_to_string(clone.path("../out").join(path)).unwrap();
    assert!(read("web1.example.com/etc/nginx/conf.d/shop.conf").contains("10m"));
    assert!(read("web2.example.com/etc/nginx/conf.d/shop.conf").contains("50m"));
    assert!(read("lb.example.com/etc/nginx/conf.d/balancer.conf").contains("# web2"));
    clone.check(&["-o", "../out"]).code(1).stderr(contains("not empty"));
}

#[test]
fn class_that_a_run_defines_may_have_values() {
    testkit::needs!("age", "git");
    let clone = Clone::new();
    fs::write(clone.path("values/ready.toml"), "own_port = 1\n").unwrap();
    let rules = "control: AddInstallable = (\n a\n ready )\ndirectories: ready:: /srv/$(own_port)\n";
    let policy = fs::read_to_string(clone.path("inputs/cf.site")).unwrap();
    fs::write(clone.path("inputs/cf.site"), policy + rules).unwrap();
    clone.check(&[]).success();
}

#[test]
fn bad_input_is_named_with_its_hosts() {
    testkit::needs!("age", "git");
    let clone = Clone::new();
    let (template, deep) = ("master_files/web/etc/x.cftemplate", "[".repeat(20) + &"]".repeat(20));
    let (deep, large) = (format!("x = {deep}"), "#".repeat(5 << 20));
    let web = "(on web[1-2]";
    for (name, added, place, hosts) in [
        ("values/web2.toml", "\nx = ", "values/web2.toml:2:", "(on web2"),
        ("values/web2.toml", "vhosts = 1", "vhost.cftemplate:3:", "(on web2"),
        ("values/web2.toml", &deep, "values/web2.toml:1:", "(on web2"),
        ("values/web2.toml", &large, "values/web2.toml:1:", "(on web2"),
        (
            "values/web2.toml",
            "vhosts.'../x'.name = 'x'",
            "cf.site:21:",
            "(on web2",
        ),
        (
            "values/web2.toml",
            "accounts.deploy.keys = ['ssh-ed25519 AAAA']",
            "cf.site:17:",
            "(on web2",
        ),
        ("values/web2.yml", "x: 1", "values/web2.yml:1:", ""),
        ("values/web/plain.age", "hunter2", "values/web/plain.age:1:", ""),
        (template, "\n{{prot}}", "x.cftemplate:2:", web),
        (template, "{{#if web2}}{{prot}}{{/if}}", "x.cftemplate:1:", "(on web2"),
        (template, "{{packages}}", "x.cftemplate:1:", web),
        (template, "{{#if gzip}}", "x.cftemplate:1:", web),
        (template, "{{#each members.wbe}}{{/each}}", "x.cftemplate:1:", web),
        ("inputs/cf.site", "files: web:: /x action=fixal", "cf.site:35:", web),
        ("inputs/cf.site", "directories: web:: /$(prot)", "cf.site:35:", web),
        (
            "inputs/cf.site",
            "directories: web:: /$(db_password)",
            "cf.site:35:",
            web,
        ),
    ] {
        let (path, old) = (clone.path(name), fs::read(clone.path(name)).ok());
        fs::write(&path, [old.as_deref().unwrap_or_default(), added.as_bytes()].concat()).unwrap();
        clone.check(&[]).code(1).stderr(contains(place)).stderr(contains(hosts));
        old.map_or_else(|| fs::remove_file(&path), |old| fs::write(&path, old))
            .unwrap();
    }
    let policy = fs::read_to_string(clone.path("inputs/cf.site")).unwrap() + "classes: any:: blue = ( web1 )";
    fs::write(clone.path("inputs/cf.site"), policy).unwrap();
    fs::write(clone.path("values/blue.toml"), "gzip = true").unwrap();
    let refused = clone.check(&[]).code(1).stderr(contains("(on web1"));
    refused.stderr(contains("blue.toml:1")).stderr(contains("web.toml:1"));
    fs::write(clone.path("values/web1.toml"), "gzip = true").unwrap();
    clone.check(&[]).success();
}

#[test]
fn lint_has_the_errors_of_the_site() {
    testkit::needs!("age", "git");
    let clone = Clone::new();
    fs::write(clone.path("master_files/web/etc/x.cftemplate"), "{{prot}}").unwrap();
    let client = support::agent::Client::new();
    let mut lint = client.command(&["--lint"]);
    let linted = lint.env("CFINPUTS", clone.path("inputs")).output().unwrap();
    let out = String::from_utf8_lossy(&linted.stdout);
    let finding = out.lines().find(|line| line.contains("x.cftemplate:1"));
    assert!(finding.is_some_and(|line| line.contains("site-error")), "{linted:?}");
}

#[test]
fn linked_values_are_refused() {
    testkit::needs!("age", "git");
    let clone = Clone::new();
    std::os::unix::fs::symlink("web.toml", clone.path("values/lb.toml")).unwrap();
    clone.check(&[]).code(1).stderr(contains("values cannot be links"));
}

#[test]
fn misspelled_member_is_reported() {
    testkit::needs!("age", "git");
    let clone = Clone::new();
    let policy = fs::read_to_string(clone.path("inputs/cf.site")).unwrap();
    fs::write(clone.path("inputs/cf.site"), policy.replace("web2", "wbe2")).unwrap();
    let client = support::agent::Client::new();
    let mut lint = client.command(&["--lint"]);
    let linted = lint.env("CFINPUTS", clone.path("inputs")).output().unwrap();
    assert!(String::from_utf8_lossy(&linted.stdout).contains("'wbe2'"), "{linted:?}");
}

#[test]
fn hosts_of_one_role_differ_by_their_own_files() {
    testkit::needs!("age", "git");
    let triggered = "shellcommands: etc_own_changed:: \"/bin/echo $(absent)\"\n";
    let with_value = "shellcommands: web:: \"/bin/echo $(absent)\"\n";
    for (rule, file, text, expected) in [
        (
            "",
            "master_files/web2/etc/own.cftemplate",
            "{{absent}}",
            "web2.example.com",
        ),
        (triggered, "master_files/web2/etc/own", "", "web2.example.com"),
        (with_value, "values/web2.toml", "absent = 1", "web1.example.com"),
    ] {
        let clone = Clone::new();
        let _ = fs::remove_file(clone.path("values/web2.toml"));
        for host in ["web1", "web2"] {
            fs::create_dir_all(clone.path(&format!("master_files/{host}/etc"))).unwrap();
        }
        fs::write(clone.path(file), text).unwrap();
        let policy = clone.path("inputs/cf.site");
        fs::write(&policy, fs::read_to_string(&policy).unwrap() + rule).unwrap();
        let checked = clone.check(&["--json"]);
        let output = String::from_utf8_lossy(&checked.get_output().stdout);
        let finding = output.lines().find(|line| line.contains("absent")).unwrap();
        let finding: serde_json::Value = serde_json::from_str(finding).unwrap();
        assert_eq!(finding["hosts"], serde_json::json!([expected]), "{output}");
    }
}

#[test]
fn hosts_of_the_same_groups_differ_by_their_subgroups() {
    testkit::needs!("age", "git");
    let clone = Clone::new();
    let _ = fs::remove_file(clone.path("values/web2.toml"));
    let groups = "control: any:: StrictSite = ( on )
        classes: any:: inner = ( web1 ) outer = ( inner web2 ) inner = ( web2 )\n";
    let policy = clone.path("inputs/cf.main");
    fs::write(&policy, fs::read_to_string(&policy).unwrap() + groups).unwrap();
    fs::write(clone.path("values/inner.toml"), "size = 1").unwrap();
    fs::write(clone.path("values/outer.toml"), "size = 2").unwrap();
    clone.check(&[]).code(1).stderr(contains("size is 2 here, but 1"));
}
