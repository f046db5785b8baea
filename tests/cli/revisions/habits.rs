//! Forms that a user of Ansible, sed or the shell writes. Each is accepted, or has a finding whose hint gives the right form.

use predicates::prelude::PredicateBooleanExt;

use super::checkouts::sh;
use super::*;

const POLICY: &str = "classes: web = ( web1 web2 ) db = ( db1 )
    control: top = ( /var/opt/dsau/cfengine_master ) env = ( prod )
    copy: any:: $(top)/master_files dest=/ server=master classdirs=true
    shellcommands: any:: \"/bin/echo $(env) $(tls) $(logs.target) $(stage) $(allowed) $(command)\"\n";
const VALUES: &str = "command = 'make all'\ntls = true\nlogs.target = 'x'\nstage = 'prod'
    people.a = 1\nallowed = { dsau_derive = '{{people}}' }\n";

/// The rules, the name of the check, and a part of the message or the hint.
#[rustfmt::skip]
const FINDINGS: &[(&str, &str, &str)] = &[
    ("classes: shop = ( web* )", "group-pattern", "web[1-9]"),
    ("classes: shop = ( @web )", "group-pattern", "write web for"),
    ("classes: shop = ( web[1:2] )", "group-pattern", "web[1-3]"),
    ("classes: shop = ( web{1..2} )", "group-pattern", "web[1-3]"),
    ("classes: shop = ( web[2-1] )", "group-pattern", "web[1-3]"),
    ("classes: shop = ( web[01-02] )", "group-pattern", "leading zeros"),
    ("classes: shop = ( web:db )", "group-pattern", "by spaces"),
    ("classes: shop = ( ~web.+ )", "group-pattern", "no wildcards"),
    ("classes: shop = ( web -web? )", "group-pattern", "no wildcards"),
    ("classes: shop = ( web !db )", "group-pattern", "-db"),
    ("copy: /motd dest=/etc/", "foreign-attribute", "name of the file"),
    ("classes: shop = ( web !web2 )", "group-pattern", "-web2"),
    ("classes: shop = ( web[1-2].invalid.org )", "group-pattern", "cfrun.hosts"),
    ("classes: shop = ( IsDefined(logs.target) )", "value-as-class", "when=logs.target"),
    ("classes: shop = ( Strcmp(stage,prod) )", "value-as-class", "dsau_derive"),
    ("classes: shop = ( Strcmp(env,prod) )", "value-as-class", "$(env)"),
    ("classes: shop = ( Strcmp($(stage),prod) )", "site-error", "when="),
    ("directories: tls:: /x", "value-as-class", "when=tls"),
    ("directories: web.logs.target:: /x", "value-as-class", "when=logs.target"),
    ("directories: /x when=tsl", "unknown-condition", "when=tsl"),
    ("directories: /x when=logs.traget", "unknown-condition", "logs.target"),
    ("directories: /x when=debian", "unknown-condition", "debian::"),
    ("directories: /x when=\"tls is defined\"", "site-error", "when=NAME"),
    ("directories: /x when=\"not tls\"", "site-error", "when=!NAME"),
    ("directories: /x when=stage==prod", "site-error", "dsau_derive"),
    ("editfiles: { /x Append \"a\" } when=tls", "site-error", "inside the braces"),
    (r##"editfiles: { /x ReplaceAll "^(.*swap.*)$" With "#\1" }"##, "back-reference", "HashCommentLinesMatching"),
    (r#"editfiles: { /x ReplaceAll "(a)b" With "\g<1>c" }"#, "back-reference", "no back references"),
    (r#"editfiles: { /x ReplaceAll "(a)b" With "$1c" }"#, "back-reference", "no back references"),
    (r##"editfiles: { /x ReplaceAll "^swap" With "#&" }"##, "back-reference", "no back references"),
    (r#"editfiles: { /x ReplaceAll "Port \d+" With "Port 22" }"#, "foreign-pattern", "[0-9]"),
    (r#"editfiles: { /x ReplaceAll "a.*?b" With "c" }"#, "foreign-pattern", "[^,]*"),
    (r#"editfiles: { /x ReplaceAll "a\(.*\)" With "c" }"#, "foreign-pattern", "sed -E"),
    (r#"editfiles: { /x DeleteLinesMatching "^PermitRootLogin" }"#, "foreign-pattern", "^PermitRootLogin.*"),
    (r#"editfiles: { /x DeleteLinesMatching "swap" }"#, "foreign-pattern", ".*swap.*"),
    (r#"editfiles: { /x DeleteLinesContaining "^swap" }"#, "foreign-pattern", "Matching"),
    (r#"editfiles: { /x AppendIfNoSuchLine "a\nb" }"#, "foreign-pattern", "each line"),
    (r#"editfiles: { /x ReplaceAll "\(a\|b\)" With "c" }"#, "foreign-pattern", "sed -E"),
    (r#"editfiles: { /x AppendIfNoSuchLine "PATH=${PATH}:/x" }"#, "shell-syntax", "without braces"),
    ("editfiles: { /x AutoCreate when=tls }", "site-error", "of its own"),
    ("directories: /x when=tls when=!tls", "site-error", "two rules"),
    ("copy: /a.conf dest=/etc/", "foreign-attribute", "name of the file"),
    ("packages: git,curl action=install", "invalid-rule", "each package"),
    ("shellcommands: \"$(command)\"", "invalid-rule", "one word"),
    ("directories: /srv/{a,b}", "foreign-pattern", "each path"),
    ("files: /srv/**/x mode=600 action=fixall", "foreign-pattern", "recurse=inf"),
    ("links: /x -> ~/y", "foreign-pattern", "absolute path"),
    ("shellcommands: \"[[ -f /x ]] || touch /x\"", "shell-syntax", "[ ... ]"),
    ("shellcommands: \"source /x && make\"", "shell-syntax", ". FILE"),
    ("shellcommands: \"make &>/dev/null\"", "shell-syntax", "2>&1"),
    ("shellcommands: \"rm /x/{a,b}\"", "shell-syntax", "each name"),
    ("shellcommands: \"set -o pipefail; a | b\"", "shell-syntax", "bash"),
    ("shellcommands: \"cd /srv\" \"make\"", "shell-syntax", "chdir="),
    ("shellcommands: \"echo a > /x\" useshell=false", "shell-syntax", "useshell="),
    ("classes: shop = ( ReturnsZero(ls /x | grep y) )", "shell-syntax", "ReturnsZeroShell"),
    ("shellcommands: systemctl daemon-reload", "site-error", "in quotes"),
    ("shellcommands: \"mkdir -p /srv/x\"", "private-directory", "umask=022"),
    ("shellcommands: \"make\" unless=\"grep -q x /motd\"", "test-of-copy", "_changed::"),
    ("shellcommands: \"make\" creates=/x", "site-error", "unless="),
    ("shellcommands: \"make\" become=yes", "site-error", "owner="),
    ("shellcommands: \"make\" become_user=app", "site-error", "owner="),
    ("packages: git action=install update_cache=yes", "foreign-attribute", "remove it"),
    ("packages: git state=present", "site-error", "action=install"),
    ("copy: /x dest=/y notify=nginx", "site-error", "watch="),
    ("copy: /x dest=/y force=no", "foreign-attribute", "FileExists"),
    ("services: nginx state=restarted", "site-error", "watch="),
    ("services: nginx health=yes", "site-error", "must be a command"),
    ("copy: files/x dest=/y", "invalid-rule", "$(role)"),
    ("directories: ~/.ssh", "invalid-rule", "whole path"),
    ("directories: /x owner=app:app", "invalid-rule", "group=GROUP"),
];

#[rustfmt::skip]
const ACCEPTED: &[&str] = &[
    "classes: shop = ( web[1-9] -web[2,4] ) directories: shop:: /x",
    "shellcommands: \"systemctl daemon-reload\" \"/bin/chown a:b /srv\" \"docker run -v /srv:/srv x\"",
    "shellcommands: \"cd /srv && A=1 make\" unless=\"! grep -q x /y\" \"mkdir -m 755 /x\"",
    "shellcommands: \"awk '{print $1,$2}' /x >/y\" \"bash -c '[[ -f /x ]]'\"",
    "services: nginx validate=\"nginx -t\" health=\"curl -f localhost:80\" watch=/etc/nginx",
    "control: k = ( ExecResult(uname -r) ) directories: /$(k)/$(dsau_codename)",
    "copy: /a dest=/x when=tls  /b dest=/x when=!tls",
    "users: a state=locked when=$(tls)  a state=absent when=!tls",
    "shellcommands: \"true\"",
    "classes: shop = ( web[1-2].invalid ) rest = ( !web1 ) directories: shop|rest:: /x",
    r#"editfiles: { /x ReplaceAll "pw=.*" With "pw=$6$abc" }"#,
    "shellcommands: \"'my program' $(stage)\" noabspath=true",
    "alerts: \"no TLS\" when=!tls",
    "directories: /$(logs.other) when=!tls",
    r#"editfiles: { /x DeleteLinesMatching "^a\s.*" ReplaceAll "\.x" With "a & b" AppendIfNoSuchLine "printf 'a\n'" }"#,
    "# dsau: allow group-pattern: kept for a test\nclasses: shop = ( web* web1 ) directories: shop:: /x",
];

fn site() -> Site {
    let site = Site::live(2, "");
    site.write("inputs/update.conf", "control:\n");
    site.write("values/all.toml", VALUES);
    set_rules(&site, "");
    staging::enable(&site.master()).unwrap();
    site
}

fn set_rules(site: &Site, rules: &str) {
    site.write("inputs/cfagent.conf", &format!("{POLICY}{rules}\n{STRICT}"));
}

/// Hosts that are listed by their addresses might be in any group, so these have names.
fn site_with_names() -> Site {
    let site = site();
    site.write("inputs/cfrun.hosts", "web1.invalid\nweb2.invalid\ndb1.invalid\n");
    site
}

fn check(site: &Site) -> Assert {
    site.cfrun(&["--check", site.path("").to_str().unwrap()])
}

#[test]
fn each_habit_has_its_finding() {
    let site = site_with_names();
    let mut silent = Vec::new();
    for (rules, name, hint) in FINDINGS {
        set_rules(&site, rules);
        let said = String::from_utf8(check(&site).get_output().stderr.clone()).unwrap();
        let has_name = said.contains(&format!("[{name}]")) || *name == "site-error";
        let mut own_lines = said.lines().filter(|line| !line.contains(rules));
        if !has_name || !own_lines.any(|line| line.contains(hint)) {
            silent.push(format!("{rules}\n{said}"));
        }
    }
    assert!(silent.is_empty(), "{}", silent.join("\n"));
}

#[test]
fn forms_that_work_have_no_finding() {
    let site = site_with_names();
    let mut refused = Vec::new();
    for rules in ACCEPTED {
        set_rules(&site, rules);
        let said = String::from_utf8(check(&site).get_output().stderr.clone()).unwrap();
        if said != "cfrun: no errors for 3 hosts\n" {
            refused.push(format!("{rules}\n{said}"));
        }
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
}

#[test]
fn habit_stops_only_the_push_that_introduces_it() {
    let site = site();
    let old = "shellcommands: \"source /x\"";
    set_rules(&site, old);
    check(&site).success().stderr(contains("warning: "));
    site.cfrun(&[]).code(3).stderr(contains("[shell-syntax]"));
    site.cfrun(&["--no-check"]).success();

    set_rules(&site, &format!("\n\n{old}"));
    site.cfrun(&[]).success().stderr(contains("[shell-syntax]"));
    set_rules(&site, &format!("{old}\n{old}"));
    site.cfrun(&[]).code(3);

    set_rules(&site, "shellcommands: \"mkdir /x\"");
    site.cfrun(&[]).success().stderr(contains("[private-directory]"));

    set_rules(&site, "directories: etc/x");
    check(&site).code(1).stderr(contains("[invalid-rule]"));
}

#[test]
fn removed_value_switches_its_rule_off() {
    let site = site();
    site.write("values/all.toml", &format!("{VALUES}proxy = 'x'"));
    set_rules(&site, "directories: /$(proxy) when=proxy");
    site.cfrun(&[]).success();
    site.write("values/all.toml", VALUES);
    site.cfrun(&[]).success().stderr(contains("[unknown-condition]"));
}

#[test]
fn table_over_a_formula_needs_a_confirmation() {
    let site = site_with_names();
    site.write("values/web1.toml", "allowed.c = 1");
    check(&site)
        .success()
        .stderr(contains("[lost-keys]").and(contains("web1")));
    site.write("values/web1.toml", "dsau_unset = ['allowed']\nallowed.c = 1");
    check(&site).success().stderr("cfrun: no errors for 3 hosts\n");
}

#[test]
fn secret_in_a_unit_is_found() {
    testkit::needs!("age");
    let site = site_with_names();
    let script = "age-keygen 2>/dev/null | age-keygen -y >recipients; mkdir values/all; echo x | age -R recipients -o values/all/token.age";
    sh(&site.path(""), script);
    let unit = "master_files/all/etc/systemd/system/a.service.cftemplate";
    site.write(unit, "[Service]\nEnvironment=A={{stage}} \\\n B={{token}}\n");
    check(&site)
        .success()
        .stderr(contains("[unit-secret]").and(contains("EnvironmentFile=")));
    site.write(unit, "[Service]\nEnvironment=A={{stage}}\nSetCredential=b:{{token}}\n");
    check(&site).success().stderr(contains("[unit-secret]").not());
}
