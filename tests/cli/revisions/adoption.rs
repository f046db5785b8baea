//! Adopted paths, with real agents, and the guard for the master's login.

use dsau::master::fleet::{Archive, Leftover, RunReport};
use predicates::prelude::PredicateBooleanExt;

use super::checkouts::sh;
use super::described_roles::{RoleSite, said};
use super::*;

const KEY: &str = "etc/keys/ann";
const GOLDEN_KEY: &str = "master_files/all/etc/keys/ann";
const ADOPT: &str = "control: AdoptPaths = ( $(root)/disk/etc/keys )";

/// The host had its own version of a golden file.
fn taken_over(policy: &str) -> Option<RoleSite> {
    let site = RoleSite::new()?;
    site.set_policy(policy);
    site.by_hand(KEY, "original");
    site.write(GOLDEN_KEY, "delivered");
    site.push(&[]).success();
    assert_eq!(site.on_disk(KEY), "delivered");
    Some(site)
}

fn withdraw(site: &RoleSite, args: &[&str]) -> String {
    let _ = fs::remove_file(site.site.path(GOLDEN_KEY));
    said(&site.push(&[args, &["--allow-stopped"]].concat()).success())
}

fn originals(site: &RoleSite) -> String {
    sh(
        site.root(),
        "find var/opt/dsau/cfengine/adopted -type f | sort | while read -r file; do echo \"${file##*/}=$(cat \"$file\")\"; done 2>/dev/null",
    )
}

#[test]
fn adopted_file_is_removed_and_its_originals_stay() {
    let Some(site) = taken_over(ADOPT) else { return };
    site.by_hand("etc/keys/other", "not delivered");
    assert_eq!(originals(&site), "ann.1=original\n");

    site.set_policy("");
    site.push(&[]).success();
    site.by_hand(KEY, "edited");
    let preview = withdraw(&site, &["--preview"]);
    assert!(preview.contains("keys/ann: removed"), "{preview}");
    assert_eq!(
        (site.on_disk(KEY), originals(&site)),
        ("edited".into(), "ann.1=original\n".into())
    );

    assert!(!withdraw(&site, &["--changes"]).contains("left behind"));
    assert_eq!(
        [KEY, "etc/keys/other"].map(|path| site.on_disk(path)),
        ["none", "not delivered"]
    );
    site.push(&["--rollback"]).success();
    assert_eq!(site.on_disk(KEY), "delivered");
    assert_eq!(originals(&site), "ann.1=original\nann.2=edited\n");
}

#[test]
fn push_names_the_remedy_and_it_works() {
    let Some(site) = taken_over("") else { return };
    let output = withdraw(&site, &["--changes"]);
    let remedy = format!("control: any:: AdoptPaths = ( {} )", site.path(KEY).display());
    assert!(
        output.contains(&remedy) && output.ends_with("; 1 withdrawn file stays in place\n"),
        "{output}"
    );
    assert_eq!(site.on_disk(KEY), "delivered");

    site.set_policy(&remedy);
    site.push(&[]).success();
    assert_eq!(site.on_disk(KEY), "none");
    assert!(originals(&site).contains("=original\n"), "{}", originals(&site));
    site.agent(&["--leftovers"]).stdout("");
}

#[test]
fn exclusion_and_rollback_end_an_adoption() {
    let Some(site) = taken_over("") else { return };
    site.set_policy(ADOPT);
    site.push(&[]).success();
    site.push(&["--rollback"]).success();
    site.set_policy("");
    withdraw(&site, &[]);
    assert_eq!(site.on_disk(KEY), "delivered");

    site.write(GOLDEN_KEY, "again");
    site.set_policy(ADOPT);
    site.push(&["--allow-stopped"]).success();
    site.set_policy(&format!("{ADOPT} AdoptPaths = ( -$(root)/disk/{KEY} )"));
    withdraw(&site, &[]);
    assert_eq!(site.on_disk(KEY), "again");
}

#[test]
fn adoption_outlives_its_role() {
    let Some(site) = RoleSite::new() else { return };
    site.write(
        "roles/app/role.toml",
        &format!("adopt = '{}'", site.path("etc/k*").display()),
    );
    site.write("roles/app/templates/key.cftemplate", "{{app.names}}");
    let source = site.site.path("roles/app/templates/key.cftemplate");
    let rule = format!(
        "copy: {} dest=$(root)/disk/etc/keys/$(app.names) server={SERVER}",
        source.display()
    );
    site.write("roles/app/role.cf", &rule);
    site.write("values/all.toml", "app.names = ['ann', 'bob']");
    site.by_hand(KEY, "ann");
    site.by_hand("etc/keys/bob", "bob");
    site.by_hand("etc/app/app.conf", "of the role");
    site.push(&[]).success();

    let files = || [KEY, "etc/keys/bob", "etc/app/app.conf"].map(|path| site.on_disk(path));
    site.write("values/all.toml", "app.names = ['ann']");
    site.push(&[]).success();
    assert_eq!(files(), ["ann", "none", "of the role"]);

    site.set_policy("classes: other = ( any )");
    site.write("values/all.toml", "");
    fs::remove_dir_all(site.site.path("roles/app")).unwrap();
    site.push(&["--allow-deletions"]).success();
    assert_eq!(files(), ["none", "none", "of the role"]);
    assert_eq!(originals(&site), "ann.1=ann\nbob.1=bob\n");
}

#[test]
fn file_is_not_replaced_without_its_original() {
    let Some(site) = RoleSite::new() else { return };
    site.set_policy(ADOPT);
    site.by_hand(KEY, "original");
    site.write(GOLDEN_KEY, "delivered");
    site.site.clients[0]
        .host
        .write("var/opt/dsau/cfengine/adopted", "in the way");
    assert!(said(&site.push(&[]).code(1)).contains("cannot keep the original"));
    assert_eq!(site.on_disk(KEY), "original");
}

#[test]
fn wrong_paths_stop_the_push() {
    let site = Site::strict(1, "");
    let push = |policy: &str| {
        site.write("inputs/cfagent.conf", &format!("{STRICT}{policy}\n"));
        site.cfrun(&[])
    };
    for path in ["etc/keys", "/etc/a:/etc/b", "/etc/keys/.."] {
        push(&format!("control: AdoptPaths = ( \"{path}\" )"))
            .code(3)
            .stderr(contains("inputs/cfagent.conf:").and(contains("invalid path")));
    }
    push("control: adoptpaths = ( /a /b )").success();
}

#[test]
fn values_cannot_take_the_login_of_the_master() {
    let site = Site::strict(1, "");
    let list = fs::read_to_string(site.path("inputs/cfrun.hosts")).unwrap();
    site.write("inputs/cfrun.hosts", &format!("{} # ssh user deploy\n", list.trim()));
    site.write("templates/a.cftemplate", "{{names}}");
    site.write("templates/b", "deploy ALL=(ALL) ALL");
    for (rule, lost) in [
        (
            "a.cftemplate dest=/etc/ssh/keys/$(names).pub",
            "/etc/ssh/keys/deploy.pub",
        ),
        (
            "a.cftemplate dest=/etc/sudoers.d/90-$(names)",
            "/etc/sudoers.d/90-deploy",
        ),
        ("b dest=/etc/sudoers.d/site when=has_sudo", "/etc/sudoers.d/site"),
    ] {
        let policy = format!("{STRICT}copy: /var/opt/dsau/cfengine_master/templates/{rule} server=m\n");
        site.write("inputs/cfagent.conf", &policy);
        let push = |values: &str, args: &[&str]| {
            site.write("values/all.toml", values);
            site.cfrun(args)
        };
        push("names = ['ann', 'deploy']\nhas_sudo = true", &["--allow-deletions"]).success();
        push("names = ['deploy']\nhas_sudo = true", &[]).success();
        push("names = ['ann']\nhas_sudo = false", &[])
            .code(1)
            .stderr(contains(format!("removes {lost} from 127.0.0.2")));
    }
}

#[test]
fn adoption_does_not_get_past_the_guard() {
    let site = Site::staged(1);
    let adopt = |paths: &str| site.write("inputs/cfagent.conf", &format!("control: AdoptPaths = ( {paths} )"));
    let keys = "master_files/all/root/.ssh/authorized_keys";
    let is_refused = || {
        site.cfrun(&[])
            .code(1)
            .stderr(contains("removes /root/.ssh/authorized_keys from"))
    };
    adopt("/etc/keys");
    site.write(keys, "key");
    site.cfrun(&[]).success();
    fs::remove_file(site.path(keys)).unwrap();
    is_refused();
    site.cfrun(&["--allow-deletions"]).success();

    let left = Leftover {
        text: "left behind: /root/.ssh/authorized_keys: it existed before it was first copied".into(),
        ..Leftover::default()
    };
    let mut report = RunReport::default();
    report.set_leftovers([left]);
    Archive::of_master(&site.master())
        .file_pushed("127.0.0.2", report)
        .unwrap();
    adopt("/etc/keys /root/.ssh");
    is_refused();
}
