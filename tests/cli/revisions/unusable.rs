//! Content that cannot work is a warning, except in the push that brings it to a strict site.

use predicates::prelude::PredicateBooleanExt;

use super::checkouts::sh;
use super::*;

const POLICY: &str = "classes: web = ( web1 ) db = ( db1 )
    control: top = ( /var/opt/dsau/cfengine_master ) copy: any:: $(top)/master_files dest=/ server=master classdirs=true\n";
const KEY: &str = "-----BEGIN OPENSSH PRIVATE KEY-----";

/// The check, and a script that runs in `master_files`.
#[rustfmt::skip]
const FLAWS: &[(&str, &str)] = &[
    ("lfs-pointer", r"printf 'version https://git-lfs.github.com/spec/v1\noid sha256:1\nsize 5\n' >all/etc/geo.db"),
    ("ciphertext", r"printf '\0GITCRYPT\0abc' >web/etc/env"),
    ("ciphertext", r"echo '$ANSIBLE_VAULT;1.1;AES256' >all/etc/env"),
    ("interpreter-line", r"printf '#!/bin/sh\r\necho\r\n' >all/etc/run"),
    ("interpreter-line", r"printf '#!/bin/sh\r\necho {{host}}\r\n' >all/etc/run.cftemplate"),
    ("interpreter-line", r"printf '\357\273\277#!/bin/sh\n' >../run; rule 'copy: $(top)/run dest=/run server=master'"),
    ("dead-link", "ln -s ../../web/etc/ca.pem db/etc/ca.pem"),
    ("dead-link", "ln -s ../../../../shared/ca.pem db/etc/link"),
    ("dead-link", "ln -s $PWD/web/etc/ca.pem web/etc/link"),
    ("dead-link", "echo >all/etc/a.cftemplate; ln -s a.cftemplate all/etc/link"),
    ("readable-key", "echo \"$KEY\" >web/etc/key"),
    ("readable-key", "echo \"$KEY\" >web/etc/key; chmod 600 web/etc/key; rule 'files: /etc/key mode=644 action=fixall'"),
    ("readable-key", r#"mkdir ../values; printf 'key = """\n%s\n"""' "$KEY" >../values/all.toml; echo '{{key}}' >all/etc/key.cftemplate"#),
];

#[rustfmt::skip]
const HARMLESS: &[&str] = &[
    r"printf 'one\r\ntwo\r\n' >all/etc/dos.txt; echo '-----BEGIN PGP MESSAGE-----' >all/etc/backup.gpg",
    r"mkdir ../doc; printf '#!/bin/sh\r\n' >../doc/not-copied",
    "ln -s /dev/null all/etc/a; ln -s ../usr/lib/os-release all/etc/b; ln -s ../../../usr/share/zoneinfo/UTC all/etc/c",
    "ln -s ca.pem web/etc/a; ln -s /etc/ca.pem web/etc/b; ln -s ../motd db/etc/c; ln -s etc web/d",
    "echo >all/etc/a.cftemplate; ln -s a web/etc/link",
    "ln -s /etc/ca.pem db/etc/link; rule 'links: db:: /etc/ca.pem -> /usr/share/ca.pem'",
    "echo \"$KEY\" >web/etc/key; chmod 640 web/etc/key",
    "mkdir -m 700 web/etc/keys; echo \"$KEY\" >web/etc/keys/key",
    "echo \"$KEY\" >web/etc/key; rule 'files: web:: /etc/key mode=600 action=fixall'",
    "echo \"$KEY\" >web/etc/key; rule 'directories: web:: /etc mode=700'",
    "mkdir alpine; echo \"$KEY\" >alpine/key; rule 'files: alpine:: /key mode=600 action=fixall'",
    "echo \"$KEY\" >web/etc/key; rule '# dsau: allow readable-key in master_files/web/etc/key: a test key'",
];

fn site(settings: &str) -> Site {
    let site = Site::live(2, "");
    site.write(
        "inputs/cfagent.conf",
        &format!("{settings}control: actionsequence = ( copy files links )\n{POLICY}"),
    );
    site.write("inputs/update.conf", "control:\n");
    for path in ["web/etc/ca.pem", "db/etc/db.conf", "all/etc/issue"] {
        site.write(&format!("master_files/{path}"), "text");
    }
    staging::enable(&site.master()).unwrap();
    sh(&site.path(""), "cp -a . ../original");
    site
}

fn edit(site: &Site, script: &str) {
    let functions = format!("KEY='{KEY}'; rule() {{ echo \"$1\" >>../inputs/cfagent.conf; }}");
    sh(&site.path("master_files"), &format!("umask 022; {functions}; {script}"));
}

/// Hosts that are listed by their addresses might be in any group, so these have names. No push gets as far as calling them.
fn start_afresh(site: &Site, script: &str) {
    sh(&site.path(""), "rm -r ./*; cp -a ../original/. .");
    site.write("inputs/cfrun.hosts", "web1.invalid\ndb1.invalid\n");
    edit(site, script);
}

fn check(site: &Site) -> Assert {
    site.cfrun(&["--check", site.path("").to_str().unwrap()])
}

#[test]
fn flaws_warn_in_the_check_and_stop_a_strict_push() {
    let site = site(STRICT);
    for (name, script) in FLAWS {
        start_afresh(&site, script);
        let finding = || contains(format!("[{name}]"));
        check(&site)
            .append_context("script", *script)
            .success()
            .stderr(finding().and(contains("warning: ")));
        site.cfrun(&["--check", site.path("").to_str().unwrap(), "--as-push"])
            .append_context("script", *script)
            .code(1)
            .stderr(finding());
        site.cfrun(&[])
            .append_context("script", *script)
            .code(3)
            .stderr(finding());
    }
    assert!(site.calls(0).is_empty());
}

#[test]
fn gate_fails_on_what_stops_a_push_and_on_nothing_else() {
    testkit::needs!("git");
    let site = site(STRICT);
    for (script, status) in [
        ("rule 'shellcommands: \"/bin/mkdir /x\"'", 0),
        ("rule 'directories: /x when=unknown'", 1),
        (
            "mkdir -p ../roles/app; touch ../roles/app/role.toml; rule 'classes: app = ( web1 )'",
            1,
        ),
        ("echo 'a b' >>../inputs/cfrun.hosts", 1),
        (
            "cd ..; git init -q; git add -A; git commit -qm First; git sparse-checkout set inputs",
            1,
        ),
    ] {
        start_afresh(&site, script);
        site.cfrun(&["--check", site.path("").to_str().unwrap(), "--as-push"])
            .append_context("script", script)
            .code(status);
    }
}

#[test]
fn harmless_content_has_no_finding() {
    let site = site(STRICT);
    for script in HARMLESS {
        start_afresh(&site, script);
        check(&site)
            .append_context("script", *script)
            .success()
            .stderr("cfrun: no errors for 2 hosts\n");
    }
}

#[test]
fn link_that_may_lead_to_a_system_file_stops_no_push() {
    let site = site(STRICT);
    for script in ["ln -s /etc/ca.pem db/etc/link", "ln -s ca.pem db/etc/link"] {
        start_afresh(&site, script);
        site.cfrun(&["--check", site.path("").to_str().unwrap(), "--as-push"])
            .append_context("script", script)
            .success()
            .stderr(contains("the link is dead unless the system has it"));
    }
}

#[test]
fn other_sites_only_warn() {
    let site = site("");
    edit(&site, FLAWS[0].1);
    site.cfrun(&[]).success().stderr(contains("[lfs-pointer]"));
}

#[test]
fn old_flaw_stops_no_push_promotion_or_rollback() {
    let (site, warns) = (site(STRICT), || contains("[interpreter-line]"));
    let has_script = |client| site.get(client, "master_files/all/etc/run").is_ok();
    edit(&site, r"printf '#!/bin/sh\r\n' >all/etc/run");
    site.cfrun(&["--no-check", "127.0.0.2"]).success();
    site.write(MOTD, "two");
    site.cfrun(&["127.0.0.2"]).success().stderr(warns());
    // It is new to the second host, which takes it only by a promotion.
    site.cfrun(&[]).code(3);
    site.cfrun(&["--revision", "3"]).success().stderr(warns());
    edit(&site, "rm all/etc/run");
    site.cfrun(&[]).success();
    assert!(!has_script(1));
    site.cfrun(&["--rollback"]).success();
    assert!(has_script(0) && has_script(1));
}

#[test]
fn flaw_can_come_without_a_change_of_its_file() {
    let site = site(STRICT);
    let setup = "echo \"$KEY\" >web/etc/key; rule 'files: /etc/key mode=600 action=fixall'; ln -s issue all/etc/link";
    edit(&site, setup);
    site.cfrun(&[]).success();
    edit(&site, "mv all/etc/issue all/etc/issue.net");
    site.cfrun(&[]).code(3).stderr(contains("[dead-link]"));
    edit(
        &site,
        "mv all/etc/issue.net all/etc/issue; sed -i /mode=600/d ../inputs/cfagent.conf",
    );
    site.cfrun(&[]).code(3).stderr(contains("[readable-key]"));
}

#[test]
fn flaw_is_found_after_a_good_push() {
    let site = site(STRICT);
    for text in ["two", "three"] {
        site.write(MOTD, text);
        site.cfrun(&[]).success();
    }
    assert!(site.master().records().join("passed-check").exists());
    site.write(MOTD, "#!/bin/sh\r\n");
    site.cfrun(&[]).code(3);
    site.cfrun(&["--no-check"]).success();
    assert!(site.history(&["4"]).contains("\n+#!/bin/sh^M\n"));
}
