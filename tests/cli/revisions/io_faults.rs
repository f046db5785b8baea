//! The master's records while one system call of `cfrun` after another fails.

use super::downloads::pin;
use super::*;
use support::io_faults::{Fault, Lasting, sweep};

/// Runs cfrun with a fault, and checks what holds after any. Returns whether it has succeeded.
fn run(site: &Site, fault: &Fault<'_>, args: &[&str], wanted: &str) -> bool {
    let (before, master) = (site.motds(), site.master());
    let entries = || master.push_log().unwrap().pushes().unwrap().len();
    let recorded = entries();
    let mut command = fault.command(assert_cmd::cargo::cargo_bin!("cfrun"));
    command
        .env("DSAU_ROOT", site.server.host.root.path())
        .env_remove("CFINPUTS");
    let output = command.arg("--exit-status").args(args).output().unwrap();
    let (stderr, after) = (String::from_utf8_lossy(&output.stderr), site.motds());
    let context = format!("{args:?} with {fault}: {}, {after:?}\n{stderr}", output.status);
    assert!(
        matches!(output.status.code(), Some(0 | 1)) && !stderr.contains("panicked"),
        "{context}"
    );
    assert!(
        entries() >= recorded && master::attempts::read(master.records()).is_ok(),
        "{context}"
    );
    assert!(after == before || after == [wanted], "{context}");
    if output.status.success() {
        assert!(entries() > recorded && after == [wanted], "{context}");
    } else if staging::is_enabled(&master) && stderr.contains("nothing was pushed") {
        assert_eq!(after, before, "{context}");
    }
    output.status.success()
}

/// Runs cfrun without a fault.
fn recover(site: &Site, fault: &Fault<'_>, args: &[&str], wanted: &str) {
    site.cfrun(args).append_context("after", fault.to_string()).success();
    assert_eq!(site.motds(), [wanted], "{args:?} after {fault}");
}

/// Gives the working tree a content that no push has had.
fn edit(site: &Site, count: &mut u32) -> String {
    *count += 1;
    site.write(MOTD, &count.to_string());
    count.to_string()
}

fn sweep_push(site: &Site, args: &[&str], lasting: Lasting, stride: u64) {
    let (mut old, mut count) = ("one".to_string(), 0);
    site.cfrun(&[]).success();
    sweep(lasting, stride, |fault| {
        if run(site, fault, args, &edit(site, &mut count)) {
            recover(site, fault, &["--rollback"], &old);
        }
        old = edit(site, &mut count);
        recover(site, fault, &[], &old);
    });
}

fn sweep_rollback(site: &Site, lasting: Lasting, stride: u64) {
    let (mut old, mut count) = ("one".to_string(), 0);
    site.cfrun(&[]).success();
    sweep(lasting, stride, |fault| {
        recover(site, fault, &[], &edit(site, &mut count));
        run(site, fault, &["--rollback"], &old);
        old = edit(site, &mut count);
        recover(site, fault, &[], &old);
    });
}

/// The message of the day is a download here.
fn sweep_download(lasting: Lasting, stride: u64) {
    let (site, mut count) = (Site::strict(1, ""), 0);
    site.cfrun(&[]).success();
    fs::remove_file(site.path(MOTD)).unwrap();
    let source = site.server.host.write("source", "");
    sweep(lasting, stride, |fault| {
        count += 1;
        fs::write(&source, count.to_string()).unwrap();
        pin(&site, MOTD, &format!("url = 'file://{}'", source.display()));
        run(&site, fault, &[], &count.to_string());
        recover(&site, fault, &[], &count.to_string());
    });
}

#[test]
fn download_survives_a_sample_of_faults() {
    testkit::needs!("strace", "curl");
    sweep_download(Lasting::Once, 3);
}

#[test]
fn records_survive_a_sample_of_faults() {
    if testkit::has(&["strace"]) {
        sweep_push(&Site::strict(1, ""), &[], Lasting::Once, 1);
        sweep_push(&Site::live(1, ""), &[], Lasting::Onwards, 5);
        sweep_rollback(&Site::staged(1), Lasting::Onwards, 5);
    }
}

#[test]
#[ignore = "takes minutes; run with --ignored"]
fn records_survive_every_fault() {
    for lasting in [Lasting::Once, Lasting::Onwards] {
        sweep_push(&Site::strict(1, ""), &[], lasting, 1);
        sweep_download(lasting, 1);
        sweep_rollback(&Site::staged(1), lasting, 1);
        sweep_push(&Site::live(1, ""), &[], lasting, 1);
        sweep_rollback(&Site::live(1, ""), lasting, 1);
        sweep_push(&Site::strict(1, ""), &["--batch", "1"], lasting, 1);
    }
}
