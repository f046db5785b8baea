//! Which hosts a site gives a test, and what of it enters a lab.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use tempfile::TempDir;

use super::*;
use crate::report::Observer;

struct Silent;

impl Observer for Silent {
    fn progress(&self, _: &str) {}
    fn note(&self, _: &str) {}
}

const POLICY: &str = "
control: StrictSite = ( on ) policyhost = ( master ) actionsequence = ( copy )
classes:
   web = ( web1 web2 web3 web4 web5 )
   balancer = ( lb )
   database = ( db )
copy: /var/opt/dsau/cfengine_master/master_files dest=/ server=$(policyhost) classdirs=true
";

/// A site whose balancer names the members of `web`, and whose web servers name `db` in a value.
pub(crate) fn site(more: &[(&str, &str)]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let files = [
        ("inputs/cfagent.conf", POLICY),
        ("inputs/cfrun.hosts", "db\nweb1\nweb2\nweb3\nweb4\nweb5\nlb\nspare\n"),
        ("roles/balancer/role.cf", ""),
        (
            "roles/balancer/files/etc/pool.cftemplate",
            "{{#each members.web}}{{address}}\n{{/each}}",
        ),
        ("roles/database/role.cf", "users: ann uid=70001\nservices: chrony\n"),
        ("roles/web/role.cf", ""),
        ("roles/web/defaults.toml", "url = 'postgres://db:5432/shop'"),
        ("roles/web/files/etc/shop.cftemplate", "# not on spare\n{{web.url}}"),
    ];
    for (path, text) in files.iter().chain(more) {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    dir
}

pub(crate) fn read(dir: &TempDir) -> SiteTree {
    SiteTree::read(dir.path()).unwrap()
}

pub(crate) fn plan(tree: &SiteTree, host: &str) -> Plan {
    Plan::new(tree, &[host.into()], None).unwrap()
}

fn bundle(tree: &SiteTree, host: &str, scratch: &Path) -> Result<(Bundle, BTreeMap<String, String>), crate::TestError> {
    let bundle = Bundle::write(
        scratch.join("site.tar"),
        tree,
        tree,
        &plan(tree, host),
        scratch,
        &Silent,
    )?;
    let mut members = BTreeMap::new();
    for member in tar::Archive::new(fs::File::open(&bundle.path).unwrap())
        .entries()
        .unwrap()
    {
        let member = member.unwrap();
        let path = member.path().unwrap().display().to_string();
        members.insert(path, std::io::read_to_string(member).unwrap_or_default());
    }
    Ok((bundle, members))
}

/// The content that stands in for a file, or its script.
fn stand_in<'m>(members: &'m BTreeMap<String, String>, target: &str) -> &'m str {
    let (path, _) = members
        .iter()
        .find(|(path, text)| path.ends_with("/target") && *text == target)
        .unwrap();
    let content = path.replace("/target", "/content");
    members.range(content..).next().unwrap().1
}

fn untested(tree: &SiteTree, selection: &Selection) -> Vec<String> {
    selection.untested(tree, &|host| selection.hosts.iter().any(|tried| tried == host))
}

/// The web servers and the master, as far as they are tried.
fn tried(files: &[(&str, &str)], earlier: Option<&[(&str, &str)]>) -> (Vec<String>, String) {
    let dir = site(files);
    let earlier_dir = earlier.map(site);
    let tree = read(&dir);
    let selection = select(&tree, &[], earlier_dir.as_ref().map(read).as_ref()).unwrap();
    let lines = untested(&tree, &selection).join("\n");
    let mut hosts = selection.hosts;
    hosts.retain(|host| host.starts_with("web") || host == "master");
    (hosts, lines)
}

#[test]
fn hosts_are_alike_only_if_they_get_the_same() {
    let policy = |more: &str| format!("{POLICY}classes: prod = ( web4 web5 )\n{more}");
    for (more, path, text, expected) in [
        ("", "README.md", "", &["web1"][..]),
        ("", "values/prod.toml", "web.url = 'other'", &["web1", "web4"]),
        ("", "values/prod.toml", "unused = 1", &["web1", "web4"]),
        ("", "values/prod.toml", "web.url = 'postgres://db:5432/shop'", &["web1"]),
        ("", "master_files/prod/etc/motd", "text", &["web1", "web4"]),
        ("", "master_files/web3/etc/motd", "text", &["web1", "web3"]),
        (
            "",
            "roles/web/files/etc/name.cftemplate",
            "{{host}}.pem {{#each members.web}}{{host}} {{/each}}",
            &["web1"],
        ),
        (
            "",
            "roles/web/files/etc/name.cftemplate",
            "{{#if (eq host \"web2\")}}primary{{/if}}",
            &["web1", "web2"],
        ),
        (
            "",
            "roles/web/files/etc/name.cftemplate",
            "{{#if solaris}}{{#if prod}}x{{/if}}{{/if}}",
            &["web1", "web4"],
        ),
        (
            "",
            "inputs/cfrun.hosts",
            "db\nweb1\nweb2 -Dx\nweb3\nweb4\nweb5\nlb\n",
            &["web1", "web2"],
        ),
        (
            "",
            "inputs/update.conf",
            "shellcommands: web3:: \"/bin/true\"",
            &["web1", "web3"],
        ),
        ("directories: web:: /srv/$(host)", "README.md", "", &["web1"]),
        (
            "shellcommands: prod.Hr03:: \"/bin/true\"",
            "README.md",
            "",
            &["web1", "web4"],
        ),
        (
            "control: prod:: EditFileSize = ( 1 )",
            "README.md",
            "",
            &["web1", "web4"],
        ),
        (
            "import: prod.solaris:: cf.more",
            "inputs/cf.more",
            "directories: /srv/a",
            &["web1", "web4"],
        ),
        ("services: any:: app", "README.md", "", &["web1", "master"]),
        ("services: any:: app", "tests/prepare.sh", "", &["web1"]),
        (
            "shellcommands: !from_cfexecd:: \"/bin/true\"",
            "README.md",
            "",
            &["web1"],
        ),
        ("directories: master:: /srv/a", "README.md", "", &["web1", "master"]),
    ] {
        let (hosts, _) = tried(&[("inputs/cfagent.conf", &policy(more)), (path, text)], None);
        assert_eq!(hosts, expected, "{more} {path}: {text}");
    }
}

#[test]
fn own_names_and_addresses_make_no_difference() {
    let values: Vec<_> = (1..=5)
        .map(|number| {
            (
                format!("values/web{number}.toml"),
                format!("name = 'web{number}-data'\nip = '192.0.2.{number}'"),
            )
        })
        .collect();
    let addresses: Vec<_> = (1..=5)
        .map(|number| format!("addresses.web{number} = '192.0.2.{number}'"))
        .collect();
    let addresses = addresses.join("\n");
    let mut files: Vec<_> = values
        .iter()
        .map(|(path, text)| (path.as_str(), text.as_str()))
        .collect();
    files.push(("tests/cftest.toml", &addresses));
    assert_eq!(tried(&files, None).0, ["web1"]);

    files.push(("values/web3.toml", "name = 'web2-data'\nip = '192.0.2.3'"));
    assert_eq!(tried(&files, None).0, ["web1", "web3"]);
}

#[test]
fn limit_prefers_changes_and_names_untried_files() {
    let before = [
        ("values/web1.toml", "a = 1"),
        ("values/web2.toml", "a = 2"),
        ("values/web3.toml", "a = 3"),
        ("values/web4.toml", "a = 4"),
        ("values/web5.toml", "a = 5"),
    ];
    let (hosts, lines) = tried(&before, None);
    assert_eq!(hosts, ["web1", "web2", "web3", "web4"]);
    assert!(lines.contains("\nvalues/web5.toml: no tried host"), "{lines}");
    assert!(
        lines.contains("the master master: only other hosts have tried inputs/cfagent.conf"),
        "{lines}"
    );

    let after = [
        &before[..],
        &[("values/web5.toml", "a = 6"), ("roles/web/files/etc/new", "")],
    ]
    .concat();
    let (hosts, lines) = tried(&after, Some(&before));
    assert_eq!(hosts, ["web1", "web2", "web3", "web5"]);
    assert!(lines.contains("values/web4.toml: no tried host"), "{lines}");
}

#[test]
fn since_compares_contents_settings_and_order() {
    let policy = |more: &str| format!("{POLICY}{more}");
    let rules = "shellcommands: web2:: \"/bin/a\" \"/bin/b\"\ncontrol: web3.solaris:: x = ( 1 )\n";
    for (changed, expected) in [
        (format!("# A comment.\n{rules}"), &[][..]),
        (
            rules.replace("\"/bin/a\" \"/bin/b\"", "\"/bin/b\" \"/bin/a\""),
            &["web2"],
        ),
        (rules.replace('1', "2"), &["web3"]),
    ] {
        let earlier = [
            ("inputs/cfagent.conf", "import: cf.main"),
            ("inputs/cf.main", &policy(rules)),
        ];
        let (hosts, _) = tried(&[earlier[0], ("inputs/cf.main", &policy(&changed))], Some(&earlier));
        assert_eq!(hosts, expected, "{changed}");
    }

    let earlier = [
        ("values/web1.toml", "web.url = 'a'"),
        ("values/web2.toml", "web.url = 'a'"),
    ];
    let present = [
        ("values/web1.toml", "web.url = 'b'"),
        ("values/web2.toml", "web.url = 'c'"),
    ];
    assert_eq!(tried(&present, Some(&earlier)).0, ["web1", "web2"]);

    let (hosts, lines) = tried(&[("values/db/key.age", "new")], Some(&[("values/db/key.age", "old")]));
    assert!(
        hosts.is_empty() && lines.starts_with("values/db/key.age: it has changed"),
        "{lines}"
    );
}

#[test]
fn scripts_of_a_host_follow_the_hosts_that_it_names() {
    let script = ("tests/balancer/page.sh", "true");
    let earlier = site(&[script]);
    let present = site(&[script, ("values/web3.toml", "port = 1")]);
    let selection = select(&read(&present), &[], Some(&read(&earlier))).unwrap();
    assert_eq!(selection.hosts, ["web3", "lb"]);
}

#[test]
fn host_that_depends_on_a_change_is_tried_or_listed() {
    for (file, expected, listed) in [
        (("README.md", ""), &["db"][..], "lb,web[1-5]: they name"),
        (("tests/balancer/page.sh", "true"), &["db", "lb"], ""),
        (
            ("tests/spare/query.sh", "psql -h db"),
            &["db", "spare"],
            "lb,web[1-5]: they name",
        ),
        (
            ("master_files/spare/etc/app.conf", "host = db"),
            &["db"],
            "lb,spare,web[1-5]: they name",
        ),
    ] {
        let earlier = site(&[file]);
        let present = site(&[file, ("values/db.toml", "port = 1")]);
        let tree = read(&present);
        let selection = select(&tree, &[], Some(&read(&earlier))).unwrap();
        assert_eq!(selection.hosts, expected, "{file:?}");
        let lines = untested(&tree, &selection).join("\n");
        assert!(lines.contains(listed), "{file:?}: {lines}");
    }
}

#[test]
fn what_a_test_replaces_or_ignores_is_listed() {
    let dir = site(&[
        (
            "roles/database/role.cf",
            "editfiles: { /etc/fstab AppendIfNoSuchLine \"x\" }",
        ),
        ("roles/database/files/etc/network/interfaces", ""),
        (
            "roles/database/files/etc/systemd/system/a.service.d/b.conf",
            "[Service]\nIPAddressDeny=any\nUser=a",
        ),
        ("values/all.toml", "app = { workers = 16, port = 80 }"),
        ("tests/values.toml", "app = { workers = 1, port = 80 }"),
    ]);
    assert_eq!(
        plan(&read(&dir), "db").untested,
        [
            "roles/database/files/etc/network/interfaces: the network of a test is fixed",
            "roles/database/files/etc/systemd/system/a.service.d/b.conf: a container may not enforce IPAddressDeny=",
            "roles/database/role.cf:1: it changes /etc/fstab, but a container has no disks or other devices",
            "values/all.toml: tests/values.toml replaces app.workers",
        ]
    );
}

#[test]
fn one_host_stands_for_its_combination_of_roles() {
    let dir = site(&[("tests/web4/own.sh", "true")]);
    let tree = read(&dir);
    let selection = select(&tree, &[], None).unwrap();
    assert_eq!(selection.hosts, ["db", "web1", "web4", "lb", "spare"]);
    assert!(untested(&tree, &selection).contains(&"web[2-3,5]: of their kind, only web1 was tried".into()));

    let named = select(&tree, &["@web".into(), "-web[2-5]".into(), "master".into()], None).unwrap();
    assert_eq!(named.hosts, ["web1", "master"]);
}

#[test]
fn named_hosts_start_too_in_the_order_of_the_list() {
    let dir = site(&[]);
    let plan = plan(&read(&dir), "lb");
    let waves: Vec<_> = plan.hosts.iter().map(|host| (host.name.as_str(), host.wave)).collect();
    assert_eq!(waves, [("db", 0), ("web1", 1), ("web2", 1), ("web3", 1), ("lb", 2)]);
    assert_eq!(plan.ids, [70_001].into());
    assert_eq!(
        plan.untested,
        [
            "web[4-5]: other hosts name them, but 3 of their kind run already",
            "roles/database/role.cf:2: a container cannot set the clock"
        ]
    );
}

#[test]
fn only_hosts_that_differ_are_upgraded() {
    let earlier_dir = site(&[]);
    let earlier = read(&earlier_dir);
    for (path, text, expected) in [
        ("README.md", "text", &[][..]),
        ("roles/web/README.md", "text", &[]),
        ("values/web3.toml", "web.url = 'other'", &["web3"]),
        ("master_files/web/etc/motd", "text", &["web1"]),
        ("master_files/debian/etc/motd", "text", &["db", "web1", "lb", "spare"]),
        ("master_files/master/etc/motd", "text", &["master"]),
        ("roles/database/role.cf", "users: ann uid=70002", &["db"]),
        ("roles/database/defaults.debian_12.toml", "a = 1", &["db"]),
        ("tests/balancer/page.sh", "true", &["lb"]),
        ("tests/data/page.html", "text", &["db", "web1", "lb", "spare"]),
        (
            "inputs/cfrun.hosts",
            "db\nweb1\nweb2\nweb3\nweb4\nweb5\nlb\nspare\nnew\n",
            &["new"],
        ),
        ("inputs/update.conf", "# text", &["db", "web1", "lb", "spare"]),
    ] {
        let dir = site(&[(path, text)]);
        assert_eq!(
            select(&read(&dir), &[], Some(&earlier)).unwrap().hosts,
            expected,
            "{path}"
        );
    }
}

#[test]
fn no_command_for_a_secret_enters_a_lab() {
    let commands = "'values/web/one' = 'pass show a'\n'values/database/two' = 'pass show a'\n'master_files/lb/key' = 'pass show b'";
    let dir = site(&[("recipients", ""), ("secret-commands.toml", commands)]);
    let scratch = tempfile::tempdir().unwrap();
    let (_, members) = bundle(&read(&dir), "lb", scratch.path()).unwrap();
    assert!(members.values().all(|text| !text.contains("pass show")));
    assert_eq!(
        stand_in(&members, "values/web/one.age"),
        stand_in(&members, "values/database/two.age")
    );
    assert_ne!(
        stand_in(&members, "values/web/one.age"),
        stand_in(&members, "master_files/lb/key.age")
    );
}

#[test]
fn no_encrypted_file_enters_a_lab() {
    let dir = site(&[
        ("values/web/shop/password.age", "ciphertext"),
        ("values/database/shop/password.age", "ciphertext 1"),
        ("values/database/other.age", "ciphertext 2"),
        ("values/web/copy.age", "ciphertext 2"),
        ("master_files/lb/etc/site.pem.age", "ciphertext 3"),
        ("archive/old.age", "ciphertext"),
        ("tests/key.age", "ciphertext"),
        ("tests/stand-ins/master_files/lb/etc/site.pem.sh", "echo certificate"),
        ("tests/stand-ins/master_files/lb/etc/typo.pem", "text"),
    ]);
    let tree = read(&dir);
    let scratch = tempfile::tempdir().unwrap();
    let (bundle, members) = bundle(&tree, "lb", scratch.path()).unwrap();
    assert!(members.values().all(|text| !text.contains("ciphertext")));
    assert!(!String::from_utf8_lossy(&plan(&tree, "lb").tests).contains("ciphertext"));

    let password = stand_in(&members, "values/web/shop/password.age");
    assert_eq!(password, stand_in(&members, "values/database/shop/password.age"));
    let other = stand_in(&members, "values/database/other.age");
    assert_ne!(password, other);
    assert_eq!(other, stand_in(&members, "values/web/copy.age"));
    assert_eq!(
        stand_in(&members, "master_files/lb/etc/site.pem.age"),
        "echo certificate"
    );
    assert_eq!(
        bundle.untested,
        ["tests/stand-ins/master_files/lb/etc/typo.pem: the site has nothing that this stands in for"]
    );
}

#[test]
fn download_is_fetched_once_or_has_a_stand_in() {
    testkit::needs!("curl");
    let scratch = tempfile::tempdir().unwrap();
    let program = scratch.path().join("program");
    let digest = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";
    let download = format!("url = 'file://{}'\nsha256 = '{digest}'\n", program.display());
    let file = ("master_files/db/opt/tool.cfdownload", download.as_str());

    let dir = site(&[file]);
    let error = bundle(&read(&dir), "db", scratch.path()).err().unwrap();
    assert!(error.to_string().contains("cannot fetch"), "{error}");
    bundle(&read(&dir), "spare", scratch.path()).unwrap();
    let by_system = site(&[("master_files/debian/opt/tool.cfdownload", file.1)]);
    assert!(bundle(&read(&by_system), "spare", scratch.path()).is_err());

    let dir = site(&[file, ("tests/stand-ins/master_files/db/opt/tool", "instead")]);
    let (replaced, members) = bundle(&read(&dir), "db", scratch.path()).unwrap();
    assert_eq!(stand_in(&members, file.0), "instead");
    assert!(replaced.untested[0].contains("a stand-in was used"));

    fs::write(&program, "another program").unwrap();
    let error = bundle(&read(&dir), "db", scratch.path()).err().unwrap();
    assert!(error.to_string().contains("digest"), "{error}");

    fs::write(&program, "x").unwrap();
    for _ in 0..2 {
        let (fetched, members) = bundle(&read(&dir), "db", scratch.path()).unwrap();
        assert!(fetched.untested.is_empty());
        assert_eq!(members["site/master_files/db/opt/tool.cfdownload"], download);
        let _ = fs::remove_file(&program);
    }
}

#[test]
fn stand_in_that_is_a_link_is_refused() {
    let dir = site(&[("values/db/password.age", ""), ("tests/stand-ins/values/db/other", "")]);
    std::os::unix::fs::symlink("other", dir.path().join("tests/stand-ins/values/db/password")).unwrap();
    let error = bundle(&read(&dir), "db", dir.path()).err().unwrap();
    assert!(error.to_string().contains("is a link"), "{error}");
}

#[test]
fn values_of_tests_win_over_those_of_the_host() {
    let dir = site(&[
        ("values/db.toml", "a = 1\nb = 1\nc = 1"),
        ("roles/database/tests/values.toml", "b = 2\nc = 2"),
        ("tests/database/values.toml", "\u{feff}c = 3\r\n"),
    ]);
    let scratch = tempfile::tempdir().unwrap();
    let (_, members) = bundle(&read(&dir), "db", scratch.path()).unwrap();
    assert_eq!(members["site/values/db.toml"], "\"a\" = 1\n\"b\" = 2\n\"c\" = 3\n");
}

#[test]
fn programs_that_nothing_runs_are_listed() {
    let dir = site(&[
        ("tests/use.sh", ". ./common.bash"),
        ("tests/common.bash", ""),
        ("tests/forgotten.bash", ""),
        ("tests/check", "#!/bin/sh"),
        ("tests/data/page.html", ""),
        ("tests/spare/deeper/use.sh", ""),
        ("tests/spare/use.sh", ""),
        ("tests/web/use.sh", ""),
    ]);
    std::os::unix::fs::symlink("web", dir.path().join("tests/linked")).unwrap();
    let untested = plan(&read(&dir), "spare").untested;
    let paths: Vec<_> = untested.iter().filter_map(|text| text.split(':').next()).collect();
    assert_eq!(
        paths,
        [
            "tests/check",
            "tests/forgotten.bash",
            "tests/linked",
            "tests/spare/deeper/use.sh"
        ]
    );
}

#[test]
fn tests_that_would_never_run_are_errors() {
    for (path, text, expected) in [
        (
            "tests/wbe/page.sh",
            "true",
            "tests/wbe: 'wbe' is not the name of a group or host",
        ),
        (
            "tests/cftest.toml",
            "images.wbe = 'x'",
            "tests/cftest.toml: 'wbe' is not the name of a group or host",
        ),
        (
            "tests/cftest.toml",
            "addresses.web = '192.0.2.1'",
            "tests/cftest.toml: 'web' is not the name of a host",
        ),
        (
            "tests/page.sh",
            "true\r\n",
            "tests/page.sh is saved as on Windows, which bash cannot read",
        ),
    ] {
        let dir = site(&[(path, text)]);
        let tree = read(&dir);
        let result = tree
            .check_names()
            .and_then(|()| Plan::new(&tree, &["db".into()], None).map(drop));
        assert_eq!(result.unwrap_err().to_string(), expected);
    }
}
