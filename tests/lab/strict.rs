//! The first run of a host, and the owners and types of its golden files, on strict sites and others.

use support::lab::Lab;
use support::lab_site::LabSite;

const STAGED: &str = "--enable files --enable staging";
/// Without the schedule, whose runs would repair what a push has left.
const STRICT: &str = "--enable files --enable staging --enable strict";
/// `put PATH TEXT [MODE]` writes a golden file of client1, and `rules TEXT` adds to the policy.
const PRELUDE: &str = r#"set -e; cd /var/opt/dsau/cfengine_master; mkdir -p master_files/client1; cd master_files/client1
    put() { install -D -m "${3-644}" /dev/stdin "$1" <<<"$2"; }
    rules() { echo "$1" >>../../inputs/cf.main; }"#;
/// A repository with the package shopd, which brings a configuration file, a shell, a group and an account.
const REPOSITORY: &str = r#"set -e; rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/*
    mkdir -p /srv/repo /tmp/p/{DEBIAN,etc,opt} /var/log/apt; cd /tmp/p; echo port=1 >etc/shopd.conf; cp /bin/sh opt/shell
    printf '#!/bin/sh\nid shopd || useradd -r -U shopd; groupadd -r shoppers; ls /srv >/root/before\n' >DEBIAN/postinst; chmod 755 DEBIAN/postinst
    printf 'Package: shopd\nVersion: 1\nArchitecture: all\nMaintainer: <a@example.com>\nDescription: test\n' >DEBIAN/control
    dpkg-deb -b . /srv/repo; cd /srv/repo; apt-ftparchive packages . >Packages"#;
const SHOP: &str = r#"put etc/apt/sources.list.d/site.list 'deb [trusted=yes] file:/srv/repo ./'; put srv/shop/key secret
    rules 'packages: client1:: shopd action=install
        directories: client1:: /srv/data owner=shopd
        links: client1:: /srv/conf -> /etc/shopd.conf
        files: client1:: /srv/shop/key mode=600 owner=shopd action=fixplain
        editfiles: client1:: { /etc/shopd.conf ReplaceAll "=1" With "=2" }'"#;
const SHOP_WORKS: &str = "runuser -u shopd cp /srv/shop/key /srv/data; grep port=2 /srv/conf";

fn new_site(options: &str) -> Option<LabSite> {
    Some(LabSite::new(Lab::trusted(2)?, options, PRELUDE))
}

#[test]
fn rules_wait_for_packages_on_any_site() {
    let Some(site) = new_site(STAGED) else { return };
    site.client(REPOSITORY);
    site.preview_and_push(SHOP);
    site.client(SHOP_WORKS);
    site.assert_converged();
}

#[test]
fn strict_site_needs_one_run() {
    let Some(site) = new_site(STRICT) else { return };
    site.client(REPOSITORY);
    site.preview_and_push(&format!(
        r#"{SHOP}; put etc/keys/ops "$(cat /root/.ssh/id_*.pub)"; put etc/skel/.site x; put home/ops/.config/notes x
        rules 'users: client1:: shopd uid=777 shell=/opt/shell groups=shoppers
                ops groups=shoppers,team sshkeyfile=/etc/keys/ops
            directories: client1:: /srv/ops owner=ops group=team
            links: client1:: /srv/key -> /srv/shop/key
            shellcommands: client1.before_packages:: "/bin/touch /srv/early" unless="/bin/test -e /srv/early"'"#
    ));
    site.client(SHOP_WORKS);
    assert_eq!(site.client("cat /root/before /srv/key"), "early\nrepo\nsecret\n");
    assert_eq!(
        site.client("getent passwd shopd | cut -d: -f3,7; id -Gn shopd"),
        "777:/opt/shell\nshopd shoppers\n"
    );
    site.lab
        .ok("master", "ssh ops@client1 'cp .site .config && touch /srv/ops/new'");
    site.assert_converged();
    assert!(site.roll_back().contains("not undone: users ops"));
}

#[test]
fn commands_follow_the_changes_that_trigger_them() {
    for options in [STAGED, STRICT] {
        let Some(site) = new_site(options) else { return };
        site.client(REPOSITORY);
        site.preview_and_push(&format!(
            r#"{SHOP}; rules 'control: any:: actionsequence = ( users )
                users: client1:: ops
                files: client1:: /etc/shopd.conf owner=ops action=fixplain define=owned
                shellcommands: srv_shop_key_changed:: "/bin/cp /srv/conf /srv/loaded"
                    srv_shop_key_changed|owned:: "/bin/cp -p /srv/conf /srv/owned"'"#
        ));
        assert_eq!(
            site.client("cat /srv/loaded; stat -c %U /srv/owned"),
            "port=2\nops\n",
            "{options}"
        );
    }
}

#[test]
fn early_rules_keep_their_order_without_packages() {
    let Some(site) = new_site(STRICT) else { return };
    site.preview_and_push(
        r#"put etc/skel/a golden; put srv/b x
        rules 'editfiles: client1:: { /etc/skel/a AppendIfNoSuchLine "edited" } # dsau: allow edited-copy
            shellcommands: before_packages.etc_skel_a_changed:: "/bin/touch /srv/early"
                before_packages.srv_b_changed:: "/bin/touch /srv/late"'"#,
    );
    assert_eq!(site.client("cat /etc/skel/a /srv/early /srv/late"), "golden\nedited\n");
}

#[test]
fn new_account_gets_only_its_own_directory() {
    let Some(site) = new_site(STRICT) else { return };
    site.client("mkdir /home/ops /srv/shared");
    let output = site.preview_and_push("rules 'users: client1:: ops\n app home=/srv/shared\n local home=/usr/local'");
    assert_eq!(
        site.client("stat -c %U /home/ops /srv/shared /usr/local"),
        "ops\nroot\nroot\n"
    );
    assert!(output.contains("/srv/shared already exists"), "{output}");
}

#[test]
fn strict_is_switched_on_purpose() {
    let Some(site) = new_site("--enable files") else {
        return;
    };
    site.fails("csync_wizard --enable strict", "needs staging");
    let output = site.preview_and_push("rules 'users: client1:: ops'; csync_wizard --quick client1");
    assert!(output.contains(": users: ops\n"), "{output}");
    site.client("id ops");
    site.fails("csync_wizard --disable staging", "needs staging");
    let download =
        "f=/var/opt/dsau/cfengine_master/master_files/all/a.cfdownload; install -D /dev/null $f; trap 'rm $f' EXIT";
    site.fails(
        &format!("{download}; csync_wizard --disable strict --disable staging"),
        "is a download",
    );
    site.fails("csync_wizard --disable strict", "switches StrictSite off");
    site.lab.ok("master", "cfrun --exit-status --allow-non-strict");
    site.client("userdel -r ops; cfagent -qK; ! id ops");
    site.fails(
        "rules 'control: client1:: StrictSite = ( on )'",
        "the same for all hosts",
    );
}

#[test]
fn owners_travel_by_name() {
    let Some(site) = new_site(STRICT) else { return };
    site.client("useradd -u 1500 guest; useradd -m -u 1600 ops; useradd -u 710 app");
    site.preview_and_push(
        "useradd -u 1500 ann; useradd -u 700 app; useradd -u 701 other
        put srv/job x 775; put srv/private x 600; put srv/web x 640; put srv/key x 600; put home/ops/.config/rc x
        chown -R ann: .; chgrp www-data srv/web; chown app: srv/key",
    );
    assert_eq!(
        site.client("cd /srv; stat -c %U:%G:%a job private web key /home/ops/.config{,/rc} | xargs"),
        "root:root:755 root:root:600 root:www-data:640 app:app:600 ops:ops:755 ops:ops:644\n"
    );
    for (edit, cause, rule, result) in [
        ("chown other srv/new", "other does not exist", "owner=ops", "ops:644\n"),
        ("chown 702 srv/new", "702 has no name", "owner=710", "app:644\n"),
        (
            "chown ann srv/new; chmod 4755 srv/new",
            "set-ID",
            "mode=4755",
            "root:4755\n",
        ),
        (
            "chmod 700 srv; rules 'files: client1:: /srv/new mode=go-w action=fixplain'",
            "readable by every user",
            "mode=600",
            "root:600\n",
        ),
    ] {
        site.fails(&format!("chmod 700 srv/job; put srv/new new; {edit}"), cause);
        site.client("test ! -e /srv/new");
        site.preview_and_push(&format!("rules 'files: client1:: /srv/new {rule} action=fixplain'"));
        assert_eq!(site.client("stat -c %U:%a /srv/new"), result);
        site.preview_and_push("rm srv/new; sed -i '/^files: client1/d' ../../inputs/cf.main");
    }
}

#[test]
fn every_change_of_type_takes_one_push() {
    let Some(site) = new_site(STAGED) else { return };
    // The file behind the link equals that in the directory, so a step that followed the link would remove it.
    site.client("mkdir -p /srv/target/sub; echo x >/srv/target/sub/file");
    let list = || site.client("cd /srv; find . -mindepth 1 -printf '%P:%y\\n' | LC_ALL=C sort | xargs");
    let file = ("put srv/path x", "path:f");
    let link = ("ln -s /srv/target srv/path", "path:l");
    let directory = ("put srv/path/sub/file x", "path/sub/file:f path/sub:d path:d");
    site.preview_and_push("rules 'shellcommands: client1:: \"/bin/true\"'");
    for (edit, objects) in [file, link, directory, file, directory, link, file] {
        let (before, edit) = (list(), format!("rm -rf srv/path; {edit}"));
        site.preview_and_push(&edit);
        let output = site.roll_back();
        assert!(
            list() == before && !output.contains("not undone: /srv"),
            "{edit}\n{}\n{output}",
            list()
        );
        site.preview_and_push(&edit);
        assert_eq!(list(), format!("{objects} target/sub/file:f target/sub:d target:d\n"));
    }
    site.preview_and_push("rm srv/path; put srv/path/own x");
    site.client("touch /srv/path/foreign");
    site.fails("rm -r srv/path; put srv/path x", "/srv/path/foreign was not created");
    site.client("ls /srv/path/own /srv/path/foreign");
}

#[test]
fn rejected_change_of_type_is_reverted() {
    let Some(site) = new_site(STAGED) else { return };
    site.client("mkdir /srv/good /srv/bad; echo >/srv/good/a.conf; echo Bad 1 >/srv/bad/a.conf");
    site.preview_and_push(
        r#"put etc/ssh/sshd_config.d/site.conf 'Include /etc/ssh/site/*.conf'
        rules 'services: client1:: sshd watch=/etc/ssh validate="/usr/sbin/sshd -t"
            shellcommands: client1:: "/bin/true"'"#,
    );
    for (good, bad) in [
        ("ln -s /srv/good etc/ssh/site", "put etc/ssh/site/a.conf 'Bad 1'"),
        ("put etc/ssh/site/a.conf ''", "ln -s /srv/bad etc/ssh/site"),
    ] {
        site.preview_and_push(&format!("rm -rf etc/ssh/site; {good}"));
        site.fails(&format!("rm -r etc/ssh/site; {bad}"), "Bad configuration option");
        let is_intact = "sshd -t; ls /etc/ssh/site/a.conf /srv/{good,bad}/a.conf";
        site.client(&format!("cfagent -qK || :; {is_intact}"));
        let output = site.roll_back();
        assert!(!output.contains("not undone: /"), "{output}");
        site.client(is_intact);
    }
}

#[test]
fn links_of_the_host_are_followed_and_kept() {
    let Some(site) = new_site(STAGED) else { return };
    site.preview_and_push("put lib/site/a own; put ../all/usr/lib/site/a general");
    site.assert_converged();
    for edit in ["rm -r ../all/usr; mkdir usr; mv lib usr", "mv usr/lib .; rmdir usr"] {
        site.preview_and_push(edit);
        assert_eq!(site.client("cat /usr/lib/site/a"), "own\n");
    }
    site.preview_and_push(
        "rm -r lib; put srv/other x; rules 'editfiles: elsewhere:: { /lib/site/a EmptyEntireFilePlease }'",
    );
    site.client("test ! -e /usr/lib/site");

    site.client("cd /srv; mkdir data; install -d -o nobody open; ln -s /srv/data open/link; ln -s /mnt/missing disk");
    site.fails("put srv/disk/file x", "leads to no directory");
    site.fails("put srv/open/link/file x", "root alone");
    site.fails(
        "rm -r srv/disk; put lib x; sed -i 's/classdirs=true/& typecheck=off/' ../../inputs/cf.main",
        "it is not replaced",
    );
    site.client("test -L /lib -a -L /srv/disk -a -L /srv/open/link; rmdir /srv/data");
}

#[test]
fn findings_stop_a_push_but_no_stored_revision() {
    let Some(site) = new_site(STRICT) else { return };
    site.fails("put etc/app.cftemplate '{% if x %}'", "[jinja-syntax]");
    site.client("cfagent -qK; test ! -e /etc/app");
    site.lab.ok("master", "cfrun --no-check --exit-status master");
    let history = site.lab.ok("master", "cfrun --history | grep app.cftemplate");
    let stored = history.split_whitespace().next().unwrap();
    site.preview_and_push("put etc/app.cftemplate good");
    site.lab
        .ok("master", &format!("cfrun --rollback {stored} --exit-status"));
    assert_eq!(
        site.client("rm /etc/app; cfagent -qK --exit-status; cat /etc/app"),
        "{% if x %}\n"
    );
}

#[test]
fn push_compares_the_values_with_the_previous_revision() {
    let Some(site) = new_site(STRICT) else { return };
    let all = "values() { mkdir -p ../../values; tr ' ' '\\n' <<<\"$2\" >../../values/$1.toml; }; values all";
    site.preview_and_push(&format!(
        "{all} 'dir=1 tls=true size=1'; values client1 size=2; rules 'directories: client1:: /srv/$(dir) etc_app_changed:: /opt/$(dir)'
        put etc/app.cftemplate '{{{{#if tls}}}}{{{{size}}}}{{{{/if}}}}'"
    ));
    site.fails(
        &format!("{all} 'tls=true size=1'; values alpine dir=1"),
        "[removed-value]",
    );
    site.fails(&format!("{all} 'dir=1 https=true size=1'"), "did you mean 'tls'");
    site.fails(
        &format!("{all} 'dir=1 tls=true limit=1'; sed -i s/size/limit/ etc/app*"),
        "values/client1.toml:1",
    );
    assert_eq!(site.client("cat /etc/app"), "2\n");
    site.preview_and_push(&format!(
        "{all} 'tls=true limit=1'; values client1 limit=3; values debian dir=2"
    ));
    assert_eq!(site.client("test -d /srv/2; cat /etc/app"), "3\n");
    site.preview_and_push(&format!(
        "{all} 'tls=true limit=1 dir=2'; rm ../../values/{{alpine,debian}}.toml"
    ));
    site.fails(
        &format!("{all} 'tls=true limit=1'; rules 'control: alpine:: dir = ( 1 )'"),
        "[removed-value]",
    );
    // The master never has the class etc_app_changed.
    site.preview_and_push("sed -i '$d' ../../inputs/cf.main; echo dir=3 >>../../values/client1.toml");
}

#[test]
fn wizard_checks_a_strict_site_with_its_hosts() {
    let Some(site) = new_site(STRICT) else { return };
    site.preview_and_push(
        r#"put etc/app one; rules 'editfiles: master:: { /etc/app AutoCreate AppendIfNoSuchLine "two" }'"#,
    );
    site.lab.ok("master", "csync_wizard --check");
}

#[test]
fn removal_names_the_values_of_the_host() {
    let Some(site) = new_site(STRICT) else { return };
    site.preview_and_push("put ../../values/client1.toml 'port = 1'");
    let report = site.lab.ok("master", "csync_wizard --remove client1 2>&1");
    assert!(report.contains("values/client1.toml"), "{report}");
}
