//! Each likely mistake is an error on a strict site and a warning elsewhere, and a comment allows it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::example::{Example, findings_of};

const RULES: &str = "inputs/cf.web";
const MAIN: &str = "inputs/cf.site";
const TEMPLATE: &str = "master_files/web/etc/x.cftemplate";
const VALUES: &str = "values/web2.toml";
const SHARED: &str = "values/servers.toml";

type Files = &'static [(&'static str, &'static str)];

/// The finding is in the first file.
#[rustfmt::skip]
const MISTAKES: &[(&str, Files)] = &[
    ("unknown-class", &[(RULES, "directories: mirror:: /srv/x")]),
    ("unknown-class", &[(MAIN, "classes: any:: canary = ( web1,wbe2 )")]),
    ("unknown-class", &[(MAIN, "classes: any:: shop = ( web-3 )")]),
    ("golden-directory", &[("master_files/miror/etc/x", "")]),
    ("values-class", &[("values/miror.toml", "port = 1")]),
    ("no-turn", &[(MAIN, "control: db:: actionsequence = ( required ) required: web:: /srv")]),
    ("unset-variable", &[(RULES, "shellcommands: \"/bin/rm -r /srv/$(cache_dir)\"")]),
    ("unset-variable", &[(RULES, "control: dir = ( /srv/$(app.cache) ) shellcommands: \"/bin/rm -r $(dir)\"")]),
    ("unset-variable", &[(RULES, "editfiles: { /etc/x AppendIfNoSuchLine \"$(cache_dir)\" }")]),
    ("unset-variable", &[(MAIN, "shellcommands: servers.Hr02:: \"/bin/echo $(balance)\"")]),
    ("possible-error", &[("inputs/cf.x", "files: /x mdoe=644"), (MAIN, "import: alpine:: cf.x")]),
    ("possible-error", &[("inputs/cf.x", "directories: /$(mail.rot)"), (MAIN, "import: alpine:: cf.x")]),
    ("possible-error", &[("master_files/all/x.cftemplate", "{{zone}}"), (SHARED, "zone = 1")]),
    ("missing-source", &[(RULES, "copy: $(masterdir)/keys/$(host) dest=/x server=$(policyhost)"), ("keys/web1", "")]),
    ("unexpanded-reference", &[(RULES, "shellcommands: \"/bin/rm -r /srv/$port\"")]),
    ("unexpanded-reference", &[(RULES, "directories: \"/srv/{{ port }}\"")]),
    ("unexpanded-reference", &[(TEMPLATE, "$(mail.relay)")]),
    ("unexpanded-reference", &[("master_files/web/etc/x.j2", "{{ port }}")]),
    ("unexpanded-reference", &[(VALUES, "mail.root = ['{{ admin }}']")]),
    ("unexpanded-reference", &[(VALUES, "mail.relay = 'smtp.$(domain)'")]),
    ("unused-value", &[(VALUES, "prot = 1")]),
    ("unused-value", &[(VALUES, "vhosts.shop.max_bdoy = '1m'")]),
    ("no-effect", &[(VALUES, "admins = {}")]),
    ("no-effect", &[(VALUES, "dsau_unset = ['admins.opps']")]),
    ("helper-arguments", &[(TEMPLATE, "{{#if port eq 80}}{{/if}}")]),
    ("helper-arguments", &[(TEMPLATE, "{{#if gzip}}{{else if not port}}{{/if}}")]),
    ("helper-arguments", &[(TEMPLATE, "{{#if (or not gzip port)}}{{/if}}")]),
    ("helper-arguments", &[(TEMPLATE, "{{join packages sep=','}}")]),
    ("helper-arguments", &[(TEMPLATE, "{{if gzip}}")]),
    ("helper-arguments", &[(TEMPLATE, "{{version_gt port 1.10}}")]),
    ("unknown-helper", &[(TEMPLATE, "{{#if gzip}}{{jion packages}}{{/if}}")]),
    ("unknown-name", &[(TEMPLATE, "{{#each vhosts as |site|}}{{#if site.max_bdy}}{{/if}}{{/each}}")]),
    ("unknown-name", &[(TEMPLATE, "{{#each vhosts}}{{#if gzip}}{{/if}}{{/each}}")]),
    ("unknown-name", &[(TEMPLATE, "{{#if relay}}{{/if}}")]),
    ("unknown-name", &[(TEMPLATE, "{{#if wbe}}{{/if}}")]),
    ("unknown-name", &[(TEMPLATE, "{{#if (eq metrics.upgrade_check 'huorly')}}{{/if}}")]),
    ("jinja-syntax", &[(TEMPLATE, "{%- for x in y %}")]),
    ("jinja-syntax", &[(TEMPLATE, "{# a\nb #}")]),
    ("template-braces", &[(TEMPLATE, r"CORP\{{port}}")]),
    ("template-braces", &[(TEMPLATE, "${{{port}}}")]),
    ("text-order", &[(TEMPLATE, "{{gt a b}}"), (SHARED, "a = '10.2.1'\nb = 9")]),
    ("text-order", &[(TEMPLATE, "{{gt a '9.6'}}"), (SHARED, "a = '9.10'")]),
    ("key-order", &[(TEMPLATE, "{{join a}}"), (SHARED, "a = { 20-x = 1, 100-y = 2 }")]),
    ("unused-value", &[(VALUES, "size_limit = 1")]),
    ("unused-value", &[(VALUES, "mail_relay = ''")]),
    ("unused-value", &[("values/web.toml", "backlog = 1")]),
    ("unused-value", &[(VALUES, "admins.ops.status = 'locked'")]),
    ("unused-value", &[(SHARED, "allow_from = 1"), (TEMPLATE, "{{#if allow}}{{/if}}")]),
    ("unknown-name", &[(TEMPLATE, "{{#if (eq host 'web1.example.com')}}{{/if}}")]),
    ("unknown-name", &[(TEMPLATE, "{{#if (eq metrics.upgrade_check hourly)}}{{/if}}")]),
    ("unknown-name", &[(TEMPLATE, "{{#each vhosts}}{{#if item.name}}{{/if}}{{/each}}")]),
    ("contradiction", &[(MAIN, "files: web:: /x mode=700 action=fixall web1:: /x mode=755 action=fixplain")]),
    ("contradiction", &[(RULES, "users: web1:: ops state=locked")]),
    ("contradiction", &[(RULES, "users: web1:: second uid=70001")]),
    ("made-and-removed", &[(RULES, "disable: web1:: /etc/aliases")]),
    ("never-runs", &[(RULES, "directories: web1.web2:: /x")]),
    ("unset-variable", &[(MAIN, "shellcommands: etc_aliases_changed:: \"/bin/echo $(balance)\"")]),
    ("unset-variable", &[(RULES, "shellcommands: \"/bin/echo $(port/cache)\"")]),
    ("unset-variable", &[(RULES, "shellcommands: \"/bin/echo $(port | int)\"")]),
    ("unused-value", &[(VALUES, "shop.max_body = '1g'")]),
    ("special-variable", &[(RULES, "shellcommands: \"/usr/bin/dpkg-query -f '${Version}' -W x\"")]),
    ("unexpanded-reference", &[("templates/x.j2", "{{port}}"), (RULES, "copy: $(masterdir)/templates/x.j2 dest=/x server=m")]),
    ("unexpanded-reference", &[("master_files/web/etc/x", "{{#each members.web}}{{/each}}")]),
    ("unexpanded-reference", &[(RULES, "directories: \"/srv/{{ app }}\"")]),
    ("values-class", &[("values/web1", "port = 1")]),
    ("merge-conflict", &[(TEMPLATE, "<<<<<<< HEAD\n=======\n>>>>>>> other")]),
    ("unknown-check", &[(RULES, "# dsau: allow unknown-clas")]),
];

#[rustfmt::skip]
const INTENDED: &[Files] = &[
    &[(MAIN, "classes: any:: servers = ( WEB1 web2.example.com, lb.debian master -master )"), (MAIN, "classes: servers = ( -lb )")],
    &[(RULES, "control: AddInstallable = ( upgrade ) directories: upgrade|postgresql_runs:: /srv/x")],
    &[(RULES, "control: dir = ( /a ) web1:: dir = ( /b ) directories: any:: $(dir)")],
    &[(RULES, "shellcommands: \"/bin/echo $(dollar)(hostname) $(date +%F) $HOME ${PATH} $(ipv4[eth0])\"")],
    &[(RULES, "editfiles: { /etc/redis/redis.conf AppendIfNoSuchLine \"proxy_set_header Host $host;\" }")],
    &[(MAIN, "import: web2:: cf.$(host) /etc/cf.local"), ("inputs/cf.web2", "classes: own = ( any )"), (RULES, "directories: own:: /x")],
    &[(MAIN, "import: debian:: cf.a alpine:: cf.b"), ("inputs/cf.a", "links: /x -> /a"), ("inputs/cf.b", "links: /x -> /b")],
    &[(MAIN, "directories: web1:: /x mode=700 web2:: /x mode=755")],
    &[(TEMPLATE, "{{#if port6}}{{/if}}{{! dsau: allow unknown-name }}")],
    &[(TEMPLATE, "{{join open_ports}}"), (SHARED, "open_ports = { 80 = 1, 443 = 2 }")],
    &[(TEMPLATE, "{{min_workers}}{{default max_workers 4}}{{http_port}}{{default https_port 1}}"), (SHARED, "min_workers = 1\nhttp_port = 1")],
    &[(TEMPLATE, "{{pg.host}}"), ("values/all.toml", "[pg]\nhost = '{{instance}}'\nport = 1")],
    &[(VALUES, "admins.ops = { state = 'locked', reason = 'left' }\nvhosts.stop.name = 'x'")],
    &[(RULES, "shellcommands: \"/bin/echo $(hostname | cut -c1) $(date|wc)\" directories: databases:: /x")],
    &[(MAIN, "editfiles: master:: { /etc/aliases AppendIfNoSuchLine \"a\" }")],
    &[("master_files/README.md", ""), ("master_files/.gitkeep", "")],
    &[(TEMPLATE, "%{%Y-%m-%d}t ${#list[@]} {#FSNAME} $(date) ${port} \\{{port}} a:\\{{ .Value }} {{! {% if %} }}")],
    &[(TEMPLATE, "{{{{raw}}}}{% if x %}{{ a | b }}{{{{/raw}}}} {{join packages '|'}}")],
    &[(TEMPLATE, "{{#if maintenance}}{{/if}}{{default timeout 30}}{{#each vhosts}}{{default this.port 80}}{{../port}}{{/each}}")],
    &[(TEMPLATE, "{{gt a 0.25}}{{gt port '1024'}}{{gt b '2026-01-01'}}"), (SHARED, "a = 0.5\nb = 2026-02-01")],
    &[(VALUES, "dsau_unset = ['admins']\nadmins = {}\nmail.relay = '{{ $labels.job }} ${HOME}'")],
    &[(RULES, "directories:\n # dsau: allow unknown-class, world-writable: why\n later::\n  /x mode=777")],
    &[(TEMPLATE, "{% if x %}{{! dsau: allow jinja-syntax}}\r")],
];

/// The example without `StrictSite`.
fn lenient() -> Example {
    let site = Example::new();
    site.sh("sed -i /StrictSite/d inputs/cf.main; echo 'control: any:: actionsequence = ( users )' >>inputs/cf.main");
    site
}

fn summary(findings: &[Value], member: &str) -> String {
    let all = BTreeSet::from_iter(findings.iter().map(|finding| finding[member].as_str().unwrap()));
    Vec::from_iter(all).join(" ")
}

#[test]
fn mistakes_are_errors_only_on_a_strict_site() {
    testkit::needs!("age");
    let (strict, other) = (Example::new(), lenient());
    for (check, files) in MISTAKES {
        for (site, status, severity) in [(&strict, 1, "error"), (&other, 0, "warning")] {
            let (code, found) = site.with(files, || site.check(&[]));
            let got = (code, summary(&found, "check"), summary(&found, "severity"));
            assert_eq!(
                got,
                (status, check.to_string(), severity.into()),
                "{files:?}: {found:#?}"
            );
            assert!(
                files[0].0.starts_with(&summary(&found, "file")) && found[0]["hint"] != "",
                "{found:#?}"
            );
        }
        let allow = format!("# dsau: allow {check} in {}", files[0].0.split('/').next().unwrap());
        let allowed = strict.with(&[files, &[(MAIN, allow.as_str())][..]].concat(), || strict.check(&[]));
        assert_eq!(allowed, (0, Vec::new()), "{files:?}");
    }
}

#[test]
fn intended_forms_have_no_finding() {
    testkit::needs!("age");
    let site = Example::new();
    for files in INTENDED {
        assert_eq!(site.with(files, || site.check(&[])), (0, Vec::new()), "{files:?}");
    }
    site.sh("chmod -R a+w .");
    assert_eq!(site.check(&[]), (0, Vec::new()), "a clone with the umask 0");
}

#[test]
fn comment_allows_only_its_check_and_place() {
    testkit::needs!("age");
    let site = Example::new();
    for text in [
        "{{! dsau: allow jinja-syntax }}\n{% if x %}\n{% endif %}",
        "\n{{! dsau: allow key-order }}\n{% if x %}",
        "\n{{! dsau: allow site-error }}\n{{absent}}",
    ] {
        let (status, found) = site.with(&[(TEMPLATE, text)], || site.check(&[]));
        assert!(
            status == 1 && found.len() == 1 && found[0]["line"] == 3,
            "{text}: {found:#?}"
        );
    }
}

#[test]
fn empty_secret_is_found_without_the_key() {
    testkit::needs!("age");
    let site = Example::new();
    for (command, expected) in [
        ("true | age", "empty-secret"),
        ("echo | age -a", "empty-secret"),
        ("echo x | age -a", ""),
    ] {
        site.sh(&format!("{command} -R recipients >master_files/web/etc/key.age"));
        assert_eq!(summary(&site.check(&[]).1, "check"), expected, "{command}");
    }
}

#[test]
fn lint_has_the_findings_of_the_check() {
    testkit::needs!("age");
    let (site, client) = (Example::new(), support::agent::Client::new());
    let names = |(status, found): (i32, Vec<Value>)| {
        (
            status,
            found.len(),
            summary(&found, "check"),
            summary(&found, "message"),
        )
    };
    let lint = || {
        findings_of(
            client
                .command(&["--lint", "--json"])
                .env("CFINPUTS", site.path("inputs")),
        )
    };
    for (_, files) in MISTAKES {
        site.with(files, || {
            assert_eq!(names(lint()), names(site.check(&["-v"])), "{files:?}")
        });
    }
}

#[test]
fn some_findings_have_their_own_severity() {
    testkit::needs!("age");
    let site = lenient();
    let tie = [("master_files/web/x", "a"), ("master_files/shop/x", "b")];
    for (files, check, severity) in [
        (&tie[..], "ambiguous-file", "warning"),
        (&[("inputs/cf.new", "control:")], "unused-file", "note"),
        (&[(TEMPLATE, "{{#if backlgo}}{{/if}}")], "unknown-name", "error"),
    ] {
        let (_, found) = site.with(files, || site.check(&["-v"]));
        assert_eq!(
            [summary(&found, "check"), summary(&found, "severity")],
            [check, severity]
        );
    }
}

#[test]
fn function_needs_its_variables_on_every_host() {
    testkit::needs!("age");
    let (site, rules) = (
        Example::new(),
        "control: web1:: dir = ( /a ) classes: any:: has_dir = ( ReturnsZero(/bin/test -d $(dir)) )",
    );
    let (status, found) = site.with(&[(RULES, rules)], || site.check(&[]));
    assert_eq!(
        (status, &found[0]["hosts"]),
        (1, &serde_json::json!(["web2.example.com"]))
    );
}

#[test]
fn group_may_wait_for_its_hosts() {
    testkit::needs!("age");
    let site = Example::new();
    site.sh("echo db.example.com >inputs/cfrun.hosts");
    let (status, found) = site.check(&[]);
    assert_eq!((status, summary(&found, "check").as_str()), (0, "empty-group"));
}

#[test]
fn missing_action_changes_no_status() {
    testkit::needs!("age");
    let (site, client) = (Example::new(), support::agent::Client::new());
    site.with(&[(MAIN, "files: any:: /x mode=600 packages: any:: tool")], || {
        let lint = findings_of(
            client
                .command(&["--lint", "--json"])
                .env("CFINPUTS", site.path("inputs")),
        );
        for (status, found) in [site.check(&[]), lint] {
            assert_eq!((status, found.len()), (0, 2), "{found:#?}");
            assert_eq!(
                [summary(&found, "check"), summary(&found, "severity")],
                ["missing-action", "warning"]
            );
        }
    });
}

#[test]
fn reliance_on_a_command_changes_no_status() {
    testkit::needs!("age");
    let site = Example::new();
    let command = "shellcommands: web:: \"/usr/bin/git clone x /srv/v1\" unless=\"/bin/test -d /srv/v1/.git\"";
    let (watch, link) = ("services: web:: v1 watch=/srv/v1", "links: web:: /srv/now -> /srv/v1");
    for (rules, golden, expected) in [
        (watch, "x", "watch-of-command"),
        (
            "directories: web:: /srv/v1 services: web:: v1 watch=/srv/v1",
            "x",
            "watch-of-command",
        ),
        (watch, "v1/version", ""),
        ("services: web:: v1 watch=/srv/v", "x", ""),
        (link, "x", "link-before-command"),
        (link, "v1/version", ""),
        ("define=cloned links: cloned:: /srv/now -> /srv/v1", "x", ""),
        ("links: web:: /srv/git -> /usr/bin/git", "x", ""),
        ("shellcommands: srv_v1_changed:: \"/bin/true\"", "v1/lib/version", ""),
    ] {
        let (policy, golden) = (format!("{command} {rules}"), format!("master_files/web/srv/{golden}"));
        site.with(&[(MAIN, &policy), (&golden, "1")], || {
            let (status, found) = site.check(&[]);
            assert_eq!((status, summary(&found, "check").as_str()), (0, expected), "{rules}");
        });
        site.sh("rm -rf master_files/web/srv/v1");
    }
}
