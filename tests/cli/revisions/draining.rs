//! What the master does for services with `drain=`.

use dsau::master::fleet::{Archive, RunReport};
use predicates::prelude::PredicateBooleanExt;

use super::downloads::publish;
use super::*;

const RULE: &str =
    "services: any:: shop watch=/motd onchange=restart health=/bin/true drain=/bin/true undrain=/bin/true\n";

fn site(clients: usize) -> Site {
    let site = Site::live(clients, "");
    site.write("inputs/cfagent.conf", RULE);
    staging::enable(&site.master()).unwrap();
    site
}

fn report(site: &Site, client: usize, is_drained: bool) {
    let mut report = RunReport::default();
    report.set_drains([("shop".into(), is_drained)]);
    let name = site.clients[client].host.address.to_string();
    Archive::of_master(&site.master()).file_pushed(&name, report).unwrap();
}

#[test]
fn half_of_the_hosts_run_at_a_time() {
    let site = site(4);
    let dir = tempfile::tempdir().unwrap();
    let hook = format!(
        "(cd {}; touch run.$$; sleep 0.2; ls run.* | wc -l >>counts; rm run.$$)",
        dir.path().display()
    );
    (0..4).for_each(|client| site.hook(client, &hook));
    site.write(MOTD, "two");
    site.cfrun(&["--batch", "100%"]).success();
    site.cfrun(&["--rollback"]).success();
    site.hook(3, "rm hook; exit 1");
    site.write(MOTD, "three");
    site.cfrun(&["--batch", "100%"]).code(1);
    assert_eq!(site.motds(), ["one"; 4]);
    let counts = fs::read_to_string(dir.path().join("counts")).unwrap();
    assert!(counts.lines().all(|count| count <= "2"), "{counts}");
}

#[test]
fn drained_host_goes_first() {
    let site = site(2);
    report(&site, 1, true);
    site.write(MOTD, "two");
    site.hook(1, "case $* in *--health) ;; *) rm hook ;; esac; exit 1");
    site.cfrun(&["--batch", "2"]).code(1);
    assert!(site.calls(0).is_empty());
}

#[test]
fn rollout_spares_the_last_host_in_service() {
    let site = site(2);
    (0..2).for_each(|client| report(&site, client, false));
    let healthy = "echo 'in service: shop'; echo 'stopped and drained: blog'";
    site.hook(0, healthy);
    site.hook(1, "echo 'drained until --undrain: shop'");
    site.write("master_files/all/etc/issue", "two");
    site.cfrun(&["--batch", "1"]).success();
    site.write(MOTD, "two");
    site.hook(0, &format!("{healthy}; case $* in *--dry-run*) exit 1 ;; esac"));
    site.cfrun(&["--batch", "1"])
        .code(1)
        .stderr(contains("cannot say whether it would be drained"));
    let drain = r#"{"event":"change","kind":"drained","object":"shop"}"#;
    site.hook(0, &format!("{healthy}; case $* in *--dry-run*) echo '{drain}' ;; esac"));
    site.cfrun(&["--batch", "1"])
        .code(1)
        .stderr(contains("it would drain 127.0.0.2"));
    assert_eq!(site.motds(), ["one"; 2]);
    site.hook(1, "echo 'in service: shop'; echo 'service shop: it is not running'");
    site.cfrun(&["--batch", "1"])
        .success()
        .stderr(contains("batch 1 of 2: 127.0.0.3"));

    site.hook(1, "echo 'drained until --undrain: shop'");
    site.write(MOTD, "three");
    site.cfrun(&["--batch", "1", "--allow-stopped"]).success();
    assert_eq!(site.motds(), ["three"; 2]);
}

#[test]
fn push_without_batches_warns_if_it_may_drain() {
    let site = site(2);
    let by_variable = RULE.replace("health=", "$(drained) health=");
    site.write(
        "inputs/cfagent.conf",
        &format!("control: drained = ( shop )\n{by_variable}"),
    );
    report(&site, 0, false);
    for path in [MOTD, "master_files/all/etc/systemd/system/shop.service"] {
        site.write(path, "two");
        site.cfrun(&[]).success().stderr(contains("may drain 127.0.0.2 "));
    }
    site.write("master_files/all/etc/issue", "two");
    site.cfrun(&[]).success().stderr(contains("may drain").not());
}

#[test]
fn incomplete_download_gets_no_step_and_no_restart() {
    testkit::needs!("curl");
    let Some((_turn, site)) = agents::site() else { return };
    let host = &site.clients[0].host;
    let at = |path: &str| host.root.path().join(path);
    let script = "#!/bin/sh\ncd $DSAU_ROOT; [ $1 = status ] || echo $1 $(cat copy/shop/version) >>log\n";
    support::write_program(host.write("etc/init.d/shop", ""), script);
    let class = dsau::policy::changed_classes(at("copy/shop").as_os_str().as_encoded_bytes()).next();
    let rules = format!(
        "copy: {} dest=$(root)/copy classdirs=true server={SERVER}
         files: $(root)/copy/shop mode=a+r recurse=inf action=fixplain
         services: shop watch=$(root)/copy/shop onchange=restart settle=0
         shellcommands: {}:: \"$(root)/etc/init.d/shop step\"",
        site.path("master_files").display(),
        class.unwrap()
    );
    site.write(
        "inputs/cfagent.conf",
        &format!("{STRICT}{}\n{rules}\n", agents::CONTROL),
    );
    // The check takes the class directories to be laid out like a machine.
    let push = || site.cfrun(&["127.0.0.2", "--exit-status", "--no-check"]);
    publish(&site, "master_files/all/shop", "1", "");
    push().success();

    let hook = fs::read_to_string(at("bin/hook")).unwrap();
    site.hook(0, &format!("trap '' XFSZ; ulimit -f 1000; {hook}"));
    publish(&site, "master_files/all/shop", "2", "seq 300000 >large");
    push().code(1).stdout(contains("its download is incomplete"));
    assert_eq!(fs::read_to_string(at("copy/shop/version")).unwrap(), "1");
    site.hook(0, &hook);
    push().success();
    // The mode of a file that the application has written needs no restart either.
    fs::set_permissions(host.write("copy/shop/cache", ""), fs::Permissions::from_mode(0o600)).unwrap();
    push().success();
    assert_eq!(
        fs::metadata(at("copy/shop/cache")).unwrap().permissions().mode() & 0o777,
        0o644
    );
    assert_eq!(
        fs::read_to_string(at("log")).unwrap(),
        "step 1\nrestart 1\nstep 2\nrestart 2\n"
    );
}
