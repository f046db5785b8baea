//! Staging: a real `cfrun` and `cfservd` on loopback. The agents of `support::site` are scripts; `agents` has real ones.

mod adoption;
mod agents;
mod built_releases;
mod canaries;
mod checkouts;
mod checks;
mod clones;
mod colleagues;
mod concise;
mod departures;
mod described_roles;
mod downloads;
mod draining;
mod habits;
mod in_order;
mod io_faults;
mod large_trees;
mod listings;
pub(crate) mod namesakes;
mod new_hosts;
mod other_releases;
mod path_history;
mod private;
mod ranges;
mod remote;
mod roles;
mod rollbacks;
mod rollouts;
mod secret_commands;
mod undecodable;
mod unusable;

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;

use assert_cmd::Command;
use assert_cmd::assert::Assert;
use predicates::str::contains;

use dsau::fsx::{Entry, Kind, Select, Source, SourceError};
use dsau::master::{self, staging};
use dsau::sync::{Options, connect};
use support::power::{self, Disk, Loss};
use support::server::{Host, Master, SERVER, all};
use support::site::{AGENT, MOTD, STRICT, Site, fetch, read};

#[test]
fn hosts_get_what_was_pushed_to_them() {
    let site = Site::staged(2);
    site.write(MOTD, "two");
    assert_eq!(site.motds(), ["one", "one"]);
    site.cfrun(&["--no-freeze"]).success();
    assert_eq!(site.motds(), ["one", "one"]);
    let mut running = site.connect(0);
    site.cfrun(&["127.0.0.2"])
        .success()
        .stderr(contains("pushing revision 2 to 127.0.0.2"));
    assert_eq!(site.motds(), ["two", "one"]);
    assert_eq!(
        read(&mut running, &site.path(MOTD)).unwrap(),
        "one",
        "a run keeps its revision"
    );
    site.write(MOTD, "three");
    site.cfrun(&["@web"]).success();
    assert_eq!(site.motds(), ["three", "one"]);
    assert_eq!(site.calls(1).len(), 1, "only members are called");
    site.cfrun(&["@crond"])
        .code(2)
        .stderr(contains("cannot determine whether 127.0.0.2 has the class crond"));
    site.cfrun(&[]).success();
    assert_eq!(site.motds(), ["three", "three"]);
    site.cfrun(&["--rollback", "1"]).success();
    assert_eq!(site.motds(), ["one", "one"]);
    site.write(MOTD, "live");
    staging::disable(&site.master()).unwrap();
    assert_eq!(site.motds(), ["live", "live"]);
}

#[test]
fn rerun_is_in_the_history() {
    let site = Site::staged(2);
    site.push("two", &[]);
    site.cfrun(&["--no-freeze", "--preview"]).success();
    assert!(!site.history(&[]).contains("rerun"));

    site.cfrun(&["--no-freeze", "127.0.0.2", "--", "-D", "now"]).success();
    let history = site.history(&[]);
    assert_eq!(history.lines().count(), 2, "{history}");
    assert!(history.lines().last().unwrap().contains("; last rerun "), "{history}");
    let details = site.history(&["2"]);
    assert!(
        details.contains(" on 127.0.0.2, with -D now; 1 host: 1 done"),
        "{details}"
    );
    assert!(site.history(&["--json"]).contains(r#""hosts":"127.0.0.2""#));
    site.cfrun(&["--rollback"]).success();
    assert_eq!(site.motds(), ["one", "one"]);
}

#[test]
fn run_keeps_its_revision_over_a_reconnect() {
    let mut site = Site::staged(1);
    let mut running = site.connect(0);
    site.write(MOTD, "two");
    site.cfrun(&[]).success();
    site.server.kill();
    site.server.again();
    let motd = read(&mut running, &site.path(MOTD)).or_else(|_| read(&mut running, &site.path(MOTD)));
    assert_eq!(motd.unwrap(), "one");
}

#[test]
fn revision_is_listed_as_the_working_tree_was() {
    let site = Site::live(1, "");
    for path in ["a.c", "a/b.o", "a/c.c", "a/skip/x.c", "a.b/same", "z/same"] {
        site.write(&format!("master_files/t/{path}"), "same");
    }
    let root = site.path("master_files/t");
    symlink("a", root.join("link")).unwrap();
    fs::hard_link(root.join("a.c"), root.join("hard")).unwrap();
    let patterns = Select {
        include: vec!["*.c".into()],
        exclude: vec!["a.*".into()],
        ignore: vec!["skip".into()],
        ..all()
    };
    let listings = || {
        let mut listings = Vec::new();
        for path in ["", "/link", "/link/", "/link/c.c", "/a.c"] {
            for select in [
                all(),
                patterns.clone(),
                Select::default(),
                Select { recurse: 1, ..all() },
            ] {
                let root = PathBuf::from(format!("{}{path}", root.display()));
                let mut entries = site.connect(0).manifest(&root, &select).unwrap();
                for entry in &mut entries {
                    entry.inode.0 = 0;
                    entry.nlink = if entry.kind == Kind::Dir { 0 } else { entry.nlink };
                }
                listings.push(entries);
            }
        }
        listings
    };
    let live = listings();
    staging::enable(&site.master()).unwrap();
    fs::remove_dir_all(&root).unwrap();
    assert_eq!(listings(), live);
}

#[test]
fn preview_reads_the_working_tree_only_while_it_runs() {
    let site = Site::staged(1);
    site.write(MOTD, "draft");
    let mut preview = site.hold(0, &["--preview"]);
    let call = site.calls(0).remove(0);
    let candidate = call.split_once("--candidate ").unwrap().1.to_string();
    let draft = || {
        let candidate = Some(candidate.clone());
        let options = Options {
            candidate,
            ..site.server.options(&site.clients[0].host)
        };
        read(&mut connect(SERVER, &options).unwrap(), &site.path(MOTD))
    };
    assert_eq!(draft().unwrap(), "draft");
    assert_eq!(site.motds(), ["one"]);
    site.release(0);
    assert!(preview.wait().unwrap().success());
    assert!(draft().unwrap_err().to_string().contains("no longer available"));
}

#[test]
fn damaged_records_serve_nothing() {
    let site = Site::staged(1);
    site.write(MOTD, "draft");
    let records = site.master().records().to_path_buf();
    for content in fs::read_dir(records.join("pushes/contents")).unwrap() {
        let content = content.unwrap().path();
        if fs::read(&content).unwrap() == b"one" {
            fs::write(content, "bad").unwrap();
        }
    }
    assert!(site.get(0, MOTD).is_err());
    fs::write(records.join("targets"), "junk").unwrap();
    assert!(
        site.get(0, MOTD)
            .unwrap_err()
            .to_string()
            .contains("cannot be read on the server")
    );
    site.cfrun(&[])
        .code(1)
        .stderr(contains("csync_wizard --enable staging"));
    staging::enable(&site.master()).unwrap();
    assert_eq!(site.motds(), ["draft"]);
}

#[test]
fn bad_trees_are_not_pushed() {
    let site = Site::staged(1);
    fs::remove_file(site.path(MOTD)).unwrap();
    site.cfrun(&[]).code(1).stderr(contains("deletes 1 of 1 golden files"));
    site.write("inputs/cfagent.conf", "bogus: ((");
    site.cfrun(&["--allow-deletions"]).code(3);
    assert_eq!((site.motds(), site.calls(0)), (vec!["one".to_string()], vec![]));
    site.write("inputs/cfagent.conf", "control: actionsequence = ( copy )");
    site.cfrun(&["--allow-deletions"]).success();
    assert!(matches!(site.get(0, MOTD), Err(SourceError::Missing)));
}

#[test]
fn wizard_edit_reaches_all_revisions_without_the_draft() {
    let site = Site::staged(2);
    site.write(MOTD, "two");
    site.cfrun(&["127.0.0.2"]).success();
    site.write(MOTD, "draft");
    let mut edit = |_: &str, old: &[u8]| Some([old, b"# edited"].concat());
    staging::amend(&site.master(), "edit", &["inputs/cfagent.conf"], &mut edit).unwrap();
    assert_eq!(site.motds(), ["two", "one"]);
    for client in 0..2 {
        assert!(site.get(client, "inputs/cfagent.conf").unwrap().ends_with("# edited"));
    }
}

#[test]
fn second_push_waits_for_the_first() {
    let site = Site::live(1, "");
    let mut first = site.hold(0, &[]);
    let log = site.server.host.root.path().join("second");
    let mut second = site
        .command(&["--exit-status"])
        .stderr(fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    support::wait_for("the message", || {
        fs::read_to_string(&log)
            .unwrap()
            .contains("waiting for another push: push by ")
    });
    assert_eq!(site.calls(0).len(), 1);
    site.release(0);
    assert!(first.wait().unwrap().success() && second.wait().unwrap().success());
    assert_eq!(site.calls(0).len(), 2);
}

#[test]
fn standby_calls_no_host() {
    let site = Site::live(1, "");
    let host = &site.server.host;
    host.write("etc/cmcluster/csync/csync", "");
    fs::copy(site.path("inputs/cfrun.hosts"), host.work("inputs/cfrun.hosts")).unwrap();
    fs::remove_dir_all(site.path("")).unwrap();
    for args in [&[][..], &["--history"], &["--retry"], &["--rollback"], &["--preview"]] {
        site.cfrun(args)
            .code(1)
            .stderr(contains("the package csync is not running on this node"));
    }
    assert!(site.calls(0).is_empty());
}

#[test]
fn records_survive_a_power_cut() {
    if !power::isolate() {
        return;
    }
    let (site, old_or_new) = (Site::staged(2), [["one"; 2], ["two"; 2]]);
    site.write(MOTD, "two");
    power::cut_at_renames(site.master().records(), &site.command(&[]), 1, |has_ended| {
        let motds = site.motds();
        assert!(
            old_or_new[usize::from(has_ended)..]
                .iter()
                .any(|expected| motds == expected),
            "{motds:?}"
        );
        site.cfrun(&["--history"]).success();
        site.cfrun(&[]).success();
        assert_eq!(site.motds(), ["two"; 2]);
    });
    let disk = Disk::over(site.master().records());
    site.cfrun(&[]).success();
    disk.cut_power(Loss::Everything);
    assert_eq!(site.motds(), ["two"; 2]);
}

/// Removes this host and all later ones from `cfrun.hosts`, and returns the whole list.
fn unlist_from(site: &Site, host: &str) -> String {
    let hosts = fs::read_to_string(site.path("inputs/cfrun.hosts")).unwrap();
    site.write("inputs/cfrun.hosts", &hosts[..hosts.find(host).unwrap()]);
    hosts
}
