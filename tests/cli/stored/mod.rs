//! What each release has stored opens with today's programs. `tests/data/stored/save` has made the sites with the programs of that release:
//!
//! * `master` has pushed `/srv/app/conf` with the texts `one`, `two` and `three` to itself and to `client1`. Its last run has replaced
//!   `by-hand` in that file. From 0.3 on, `client1` has the text `trial` on a trial whose `cfrun` was killed.
//! * Up to 0.2, the last call of `client1` has failed.
//! * The same pushes have changed a value and a secret from 0.4 on, a role with a download from 0.6 on, and its build from 0.7 on.
//! * `master` is paused from 0.5 on. In 0.8 it also has `client2` on the route ssh.
//! * `client1` is a cluster with the package `db`, and from 0.3 on with `web`. From then on `master` collects its logs.

mod gate;
mod migration;
mod site;

use std::fs;
use std::os::unix::fs::MetadataExt;

use dsau::keys::KeyStore;
use dsau::master::Master;
use dsau::master::attempts::{self, AttemptResult};
use dsau::sys::Paths;
use dsau::wizard::Answers;
use regex::Regex;
use site::{CLIENT, MASTER, STATE, StoredSite, TREE};

const CONF: &str = "/srv/app/conf";
const RUN: &str = "cfagent --no-splay --no-lock";

/// Each file of the client that the pushes have changed has this text.
#[track_caller]
fn assert_client_has(site: &StoredSite, text: &str) {
    let files = [
        ("0.1", CONF),
        ("0.4", "/srv/app/word"),
        ("0.4", "/srv/app/secret"),
        ("0.6", "/srv/shop.conf"),
        ("0.6", "/srv/shop/VERSION"),
        ("0.7", "/srv/shop/built"),
    ];
    for (_, file) in files.iter().filter(|(release, _)| site.since(release)) {
        assert_eq!(site.must(CLIENT, &format!("cat {file}")).trim_end(), text, "{file}");
    }
}

fn undo_restores_the_edit(site: &StoredSite) {
    let history = site.must(MASTER, "cfagent --history");
    let last_run = history.lines().last().unwrap().split_whitespace().next().unwrap();
    site.must(MASTER, &format!("cfagent --undo {last_run}"));
    assert_eq!(site.read(MASTER, CONF), "by-hand");

    if site.since("0.5") {
        site.on(MASTER, RUN);
        assert_eq!(site.read(MASTER, CONF), "by-hand", "the pause holds");
        site.must(MASTER, "cfagent --resume");
    }
    site.must(MASTER, RUN);
    assert_eq!(site.read(MASTER, CONF), "three");
}

fn history_rolls_back(site: &StoredSite) {
    let history = site.must(MASTER, "cfrun --history");
    let diffs: String = history
        .lines()
        .filter_map(|line| line.split_whitespace().next()?.parse().ok())
        .map(|number: u64| site.must(MASTER, &format!("cfrun --history {number}")))
        .collect();
    assert!(
        diffs.contains("-one\n+two\n") && diffs.contains("-two\n+three\n"),
        "{history}{diffs}"
    );

    // The first rollback only completes the interrupted rollout.
    if site.since("0.3") {
        println!("{}", site.on(MASTER, "cfrun --rollback"));
        assert_client_has(site, "three");
    }
    // In 0.8, client2 is not there. A rollback fails for it, and the next one then goes no further.
    let texts = if site.since("0.8") {
        &["two"][..]
    } else {
        &["two", "one"]
    };
    for &text in texts {
        println!("{}", site.on(MASTER, "cfrun --rollback"));
        assert_client_has(site, text);
        assert_eq!(site.read(MASTER, &format!("{TREE}/master_files/all{CONF}")), text);
    }
}

fn text_log_is_continued(site: &StoredSite) {
    const LOG: &str = "/srv/log/app.log";
    // An archive cannot keep the inode by which the state knows the file.
    let state = site.path(CLIENT, "/var/opt/dsau/clog/clog_tail.state");
    let entry = Regex::new(&format!(r#"("{LOG}"[^}}]*\}},"inode":)\d+"#)).unwrap();
    let inode = site.path(CLIENT, LOG).metadata().unwrap().ino();
    let text = fs::read_to_string(&state).unwrap();
    fs::write(state, &*entry.replace(&text, format!("${{1}}{inode}"))).unwrap();

    let spooled = |line: &str| {
        String::from_iter(site.files(CLIENT, "/var/opt/dsau/clog/spool").into_values())
            .matches(line)
            .count()
    };
    let before = spooled("stored-text-line");
    site.must(
        CLIENT,
        &format!("echo next-line >>{LOG}; clog_tail >/tmp/clog_tail.log 2>&1 &"),
    );
    support::wait_for("the next line", || spooled("next-line") == 1);
    assert_eq!(spooled("stored-text-line"), before);
}

fn site_goes_on(release: &'static str) {
    let Some(site) = StoredSite::boot(release) else { return };

    // The master is still off, so only the journal can bring the file back.
    assert_eq!(
        site.read(CLIENT, CONF),
        if site.since("0.3") { "trial" } else { "three" }
    );
    site.serve(CLIENT);
    support::wait_for("the revert of the trial", || {
        site.read(CLIENT, CONF) == "three" && !dsau::agent::trial::is_pending(&site.path(CLIENT, STATE))
    });

    // The keys authenticate, and the first client makes the master migrate.
    site.serve(MASTER);
    fs::write(site.path(CLIENT, CONF), "drift").unwrap();
    site.must(CLIENT, RUN);
    assert_client_has(&site, "three");
    undo_restores_the_edit(&site);

    if site.since("0.3") {
        text_log_is_continued(&site);
    }
    if site.since("0.2") {
        history_rolls_back(&site);
    }
    fs::write(site.path(MASTER, &format!("{TREE}/master_files/all{CONF}")), "four").unwrap();
    site.must(MASTER, "cfrun --exit-status client1");
    assert_eq!(site.read(CLIENT, CONF), "four");

    if site.since("0.1-clusters") && testkit::has(&["/usr/sbin/corosync"]) {
        cluster_is_known(&site);
    }
}

#[track_caller]
fn assert_has(text: &str, pattern: &str) {
    assert!(Regex::new(pattern).unwrap().is_match(text), "no {pattern} in:\n{text}");
}

fn wizard_and_fanout_files_open(site: &StoredSite) {
    assert_has(&site.tool(MASTER, &["cexec", "--reports"]), "echo stored-command");
    assert_has(
        &site.tool(MASTER, &["csync_wizard", "--backups"]),
        r"\d{8}|\d{4}-\d\d-\d\d",
    );
    let answers = site.path(MASTER, "/var/opt/dsau/cfengine/tmpdir/csync_wizard_input.txt");
    assert_has(&Answers::load(&answers).unwrap().clients.join(" "), "^client[12]");
}

fn hosts_are_known(site: &StoredSite) {
    let master = Master::find(&Paths::under(site.path(MASTER, ""))).unwrap();
    master.migrate().unwrap();
    if site.since("0.2") {
        assert_has(&site.tool(MASTER, &["cfshow", "--fleet", "--json", CLIENT]), CONF);
    }
    if !site.since("0.3") {
        let attempts = attempts::read(master.records()).unwrap();
        let results = Vec::from_iter(attempts.iter().map(|(host, attempt)| (host.as_str(), attempt.result)));
        assert_eq!(results, [("client1.lab.example.com", AttemptResult::Failed)]);
        return;
    }

    let hosts = site.tool(MASTER, &["cfshow", "--hosts", "--json"]);
    assert_has(&hosts, r"10\.78\.1\.2");
    if site.since("0.6") {
        let roles = site.tool(MASTER, &["cfrole", "list", "--json"]);
        let redis = roles.lines().find(|role| role.contains("redis")).unwrap();
        assert_has(redis, r#""state":"(current|older)""#);
    }
    if site.since("0.8") {
        let link = KeyStore::at(master.paths().ppkeys()).link("client2.lab.example.com");
        assert_has(&link.unwrap().unwrap().login.private_key, "PRIVATE KEY");
    }
}

fn cluster_is_known(site: &StoredSite) {
    assert_has(
        &site.must(CLIENT, "cmgetconf"),
        r"CLUSTER_NAME\s+stored(?s:.*)NODE_NAME\s+client1",
    );
    assert_has(
        &site.must(CLIENT, "cmgetconf -p db"),
        r"(?i)RUN_SCRIPT\s+/etc/cmcluster/db/db.sh",
    );
    if site.since("0.3") {
        assert_has(&site.must(CLIENT, "cmgetconf -p web"), "service_cmd.*/bin/sleep 9999");
        assert_has(&site.must(CLIENT, "cmviewcl --history"), "cmhaltpkg db");
    }
}

fn logs_are_found(site: &StoredSite) {
    let store = site.path(MASTER, "/clog");
    let found = site.tool(
        MASTER,
        &[
            "clog",
            "-D",
            store.to_str().unwrap(),
            "-w",
            CLIENT,
            "-o",
            "cat",
            "-g",
            "^stored-",
        ],
    );
    let mut lines = Vec::from_iter(found.lines());
    lines.sort_unstable();
    assert_eq!(lines, ["stored-journal-line", "stored-text-line"]);
}

fn files_open(release: &'static str) {
    testkit::needs!("xz");
    let site = StoredSite::unpack(release);
    wizard_and_fanout_files_open(&site);
    hosts_are_known(&site);
    if site.since("0.3") {
        logs_are_found(&site);
    }
}

macro_rules! releases {
    ($($module:ident: $release:literal,)*) => {$(
        mod $module {
            #[test]
            fn files_open() {
                super::files_open($release);
            }

            #[test]
            fn site_goes_on() {
                super::site_goes_on($release);
            }
        }
    )*};
}

releases! {
    v0_1: "0.1",
    v0_1_clusters: "0.1-clusters",
    v0_2: "0.2",
    v0_3: "0.3",
    v0_4: "0.4",
    v0_5: "0.5",
    v0_6: "0.6",
    v0_7: "0.7",
    v0_8: "0.8",
}
