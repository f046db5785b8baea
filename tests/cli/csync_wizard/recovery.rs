//! States that a site gets into over the years, and the way on from each.

use std::fs;

use dsau::diag::Exit;
use nix::fcntl::{Flock, FlockArg};

use super::cluster::{again, available, highly_available, types};
use super::kills::{NEVER, killed};
use support::output::words;
use support::wizard::WizardSite;
use support::wizard_cluster::MEMBERS;

const WORK: &str = "var/opt/dsau/cfengine";
const INPUTS: &str = "var/opt/dsau/cfengine_master/inputs";
const ALONE: &str = "\n1\ny\nc1\n\n\n\n9\n";

#[test]
fn member_that_was_a_single_master_serves_old_files_no_more() {
    let mut site = WizardSite::with_cluster();
    site.here = "n2".to_string();
    types(&site, "\n1\nn\nn\n\n\n9\n");
    assert!(site.exists("n2", &format!("{INPUTS}/update.conf")));
    site.here = "m".to_string();
    types(&site, &available("c1"));
    assert!(!site.exists("n2", INPUTS));
    assert!(site.exists("n2", "var/opt/dsau/cfengine_master.standalone/inputs/cf.main"));
}

#[test]
fn members_know_the_new_address_of_a_package() {
    let site = highly_available("c1");
    site.cm("cmhaltpkg csync");
    site.cm("cmdeleteconf -f -p csync");
    types(&site, &available("").replace("10.0.0.100", "10.0.0.101"));
    for host in ["m", "n2", "n3"] {
        let hosts = site.read(host, "etc/hosts");
        assert!(hosts.contains("10.0.0.101\tcsync.example.com csync"), "{host}: {hosts}");
        assert!(!hosts.contains("10.0.0.100"), "{host}: {hosts}");
    }
}

#[test]
fn backup_of_a_deleted_package_is_not_put_back() {
    let site = highly_available("c1");
    types(&site, &again("c2"));
    site.cm("cmhaltpkg csync");
    site.cm("cmdeleteconf -f -p csync");
    let (exit, _) = site.silent(|wizard| wizard.undo(None));
    let error = exit.unwrap_err();
    assert_eq!(error.exit(), Exit::Policy);
    assert!(
        error.to_string().contains("names the master server csync.example.com"),
        "{error}"
    );
}

#[test]
fn wizard_at_work_on_another_member_is_left_alone() {
    let mut site = highly_available("c1");
    assert!(killed(&site, &again("c2"), 24));
    let lock = site.root("m").join(WORK).join("tmpdir/csync_wizard.lock");
    let held = Flock::lock(fs::File::open(lock).unwrap(), FlockArg::LockExclusive).unwrap();
    site.here = "n2".to_string();
    let (exit, _) = site.silent(|wizard| wizard.retry());
    let error = exit.unwrap_err().to_string();
    drop(held);
    assert!(error.contains("another csync_wizard is running"), "{error}");
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn interrupted_change_of_keys_is_finished_on_the_next_master() {
    let base = highly_available("c1 c2");
    let input = "\n4\ny\n\n9\n";
    let whole = base.copy();
    assert!(!killed(&whole, input, NEVER));
    let events: usize = fs::read_to_string(whole.top().join("events")).unwrap().parse().unwrap();
    for event in 1..=events {
        let mut site = base.copy();
        assert!(killed(&site, input, event));
        site.power_cut("m");
        site.boot("m");
        site.here = "n2".to_string();
        let (_, screen) = site.menu("n\n\n9\n9\n");
        let key = |host| site.read(host, &format!("{WORK}/ppkeys/localhost.pub"));
        let when = format!("killed at {event} of {events}: {screen}");
        for (client, address) in [("c1", "10.0.0.2"), ("c2", "10.0.0.3")] {
            let trusted = site.read(client, &format!("{WORK}/ppkeys/root-10.0.0.100.pub"));
            assert_eq!(trusted, key("n2"), "{client} {when}");
            assert_eq!(
                site.read("n2", &format!("{WORK}/ppkeys/root-{address}.pub")),
                key(client),
                "{when}"
            );
        }
        assert_eq!(key("n3"), key("n2"), "{when}");
    }
}

#[test]
fn client_that_is_lost_during_a_change_of_keys_gets_them_later() {
    let site = WizardSite::new(&["m", "c1", "c2"]);
    types(&site, "\n1\ny\nc1\nc2\n\n\n\n9\n");
    *site.broken.lock().unwrap() = Some(("c2".to_string(), "next.priv\" \"$keys/localhost.priv"));
    let (_, screen) = site.menu("\n4\ny\n\n9\n");
    assert!(
        words(&screen).contains("The client c2.example.com became unreachable"),
        "{screen}"
    );
    *site.broken.lock().unwrap() = None;
    let (exit, screen) = site.silent(|wizard| wizard.retry());
    assert_eq!(exit.unwrap(), Exit::Done, "{screen}");
    let key = |host, name| site.read(host, &format!("{WORK}/ppkeys/{name}.pub"));
    assert_eq!(key("c2", "root-10.0.0.1"), key("m", "localhost"));
    assert_eq!(key("m", "root-10.0.0.3"), key("c2", "localhost"));
}

#[test]
fn removed_client_runs_no_policy_any_more() {
    let site = WizardSite::new(&["m", "c1"]);
    types(&site, ALONE);
    let table = site.root("c1").join("var/spool/cron/crontabs");
    fs::create_dir_all(&table).unwrap();
    let line = "0 * * * * /var/opt/dsau/cfengine/bin/cfexecd -F\n";
    fs::write(table.join("root"), format!("5 4 * * * /mine\n{line}")).unwrap();
    types(&site, "\n3\nc1\n\n9\n");
    assert_eq!(site.read("c1", "var/spool/cron/crontabs/root"), "5 4 * * * /mine\n");
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn thousands_of_keys_reach_the_members() {
    let site = WizardSite::with_cluster();
    let keys = site.root("m").join(WORK).join("ppkeys");
    fs::create_dir_all(&keys).unwrap();
    for n in 0..1500 {
        fs::write(
            keys.join(format!("root-10.2.{}.{}.pub", n / 250, n % 250)),
            "key\n".repeat(30),
        )
        .unwrap();
    }
    types(&site, &available(""));
    for member in MEMBERS {
        assert!(
            site.exists(member, &format!("{WORK}/ppkeys/root-10.2.5.249.pub")),
            "{member}"
        );
    }
}
