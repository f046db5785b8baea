//! What a master records about its clients, the summary of cfrun, and clients of a busy server.

use std::fs;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use dsau::fleet::{Archive, RunReport};
use dsau::fsx::SourceError;
use dsau::state::{Contact, CurrentPolicy, Hosts, Store};
use dsau::sync::{Options, Remote, connect};

use support::Signal;
use support::agent_once;
use support::output;
use support::server::{Host, Master};

fn standing(host: &Host) -> CurrentPolicy {
    let file = host.paths().state().join(CurrentPolicy::FILE);
    Store::peek(&file).unwrap().unwrap()
}

fn contact(master: &Host) -> Option<Contact> {
    let hosts: Option<Hosts> = Store::peek(&master.paths().state().join(Hosts::FILE)).unwrap();
    hosts?.seen.remove("-127.0.0.2")
}

#[test]
fn server_records_the_policy_of_clients() {
    let (server, client) = (Host::new("127.0.0.1"), Host::new("127.0.0.2"));
    server.meets(&client);
    server.write("srv/f", "content\n");
    let master = Master::start(
        server,
        "control:\n AllowMultipleConnectionsFrom = ( 127. )\nadmit:\n $ROOT/srv 127.0.0.2\n",
    );
    let policy = |version: &str| {
        let text = format!(
            "control:\n actionsequence = ( copy )\n BindToInterface = ( 127.0.0.2 )\n cfinputs_version = ( {version} )\n\
             copy:\n {}/srv dest={}/copy recurse=inf server=127.0.0.1\n",
            master.host.root.path().display(),
            client.root.path().display()
        );
        fs::write(client.work("inputs/cfagent.conf"), text).unwrap();
    };
    let mut names = Vec::new();
    for version in ["1.0", "1.1"] {
        policy(version);
        let said = agent_once::run_as_told(&client.paths(), None, master.port);
        assert_eq!((said.status, said.lines.len()), (0, 0), "{:#?}", said.lines);
        names.push(standing(&client).id);
    }
    assert_ne!(names[0], names[1]);
    // The server writes the record every minute and at its end.
    master.signal(Signal::SIGTERM);
    let began = Instant::now();
    let known = loop {
        match contact(&master.host).and_then(|contact| contact.policy) {
            Some(policy) if policy.id == names[1] => break policy,
            other => assert!(began.elapsed() < support::PATIENCE, "{other:?} {names:?}"),
        }
        thread::sleep(Duration::from_millis(20));
    };
    assert_eq!(known, standing(&client));
    assert_eq!(known.version, "1.1");
    let show = |args: &[&str]| {
        let mut command = Command::new(assert_cmd::cargo::cargo_bin!("cfshow"));
        let output = command
            .args(args)
            .env("DSAU_ROOT", master.host.root.path())
            .output()
            .unwrap();
        output::out(&output)
    };
    let text = show(&["-s"]);
    assert!(text.contains(&format!(", policy {} since ", names[1])), "{text}");
    let json: serde_json::Value = serde_json::from_str(&show(&["-s", "--json"])).unwrap();
    assert_eq!(json["policy"]["generation"], names[1].as_str());
    assert_eq!(json["policy"]["version"], "1.1");
}

/// A client sends a report, is refused after `change`, and is shown with this reason.
fn shown_as_refused(reason: &str, change: impl FnOnce(&Master, Host) -> Host) {
    let (server, client) = (Host::new("127.0.0.1"), Host::new("127.0.0.2"));
    server.meets(&client);
    server.write("var/opt/dsau/cfengine_master/inputs/cfagent.conf", "");
    let master = Master::start(server, "control:\n AllowMultipleConnectionsFrom = ( 127. )\n");
    let call = |host: &Host| {
        let options = Options {
            paths: host.paths(),
            port: master.port,
            bind: Some(host.address),
            ..Options::default()
        };
        connect("127.0.0.1", &options).map(|mut remote| remote.send_report(&RunReport::default().encode()))
    };
    assert!(matches!(call(&client), Ok(true)));
    let shown = || {
        let mut command = Command::new(assert_cmd::cargo::cargo_bin!("cfshow"));
        let command = command.arg("--fleet").env("DSAU_ROOT", master.host.root.path());
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    };
    support::wait_for("the report", || shown().contains("in sync"));
    let client = change(&master, client);
    assert!(call(&client).is_err());
    // The server writes the record every minute and at its end.
    master.signal(Signal::SIGTERM);
    support::wait_for("the refusal", || {
        shown().contains(&format!("refused by this master: {reason}"))
    });
    assert!(!shown().contains("in sync"), "{}", shown());
}

#[test]
fn client_with_a_new_key_is_shown_as_refused() {
    shown_as_refused("its key", |master, _| {
        let reinstalled = Host::new("127.0.0.2");
        let store = reinstalled.store();
        store.trust("root", master.host.address, &master.host.key()).unwrap();
        reinstalled
    });
}

#[test]
fn client_that_may_not_connect_is_shown_as_refused() {
    shown_as_refused("Denying connection", |master, client| {
        let file = master.host.work("inputs/cfservd.conf");
        let policy = fs::read_to_string(&file).unwrap();
        fs::write(
            &file,
            format!("{policy}\ncontrol:\n DenyConnectionsFrom = ( 127.0.0.2 )\n"),
        )
        .unwrap();
        master.says("reloaded the policy");
        client
    });
}

/// A host that sends a report under the name of another one changes only its own.
#[test]
fn report_counts_for_the_host_that_sent_it() {
    let (server, one, other) = (Host::new("127.0.0.1"), Host::new("127.0.0.2"), Host::new("127.0.0.3"));
    server.meets(&one);
    server.meets(&other);
    let policy = "control:\n AllowMultipleConnectionsFrom = ( 127. )\nadmit:\n $ROOT/srv 127.\n";
    let master = Master::start(server, policy);
    let send = |host: &Host, name: &str, failed: u64| {
        let options = Options {
            paths: host.paths(),
            port: master.port,
            bind: Some(host.address),
            ..Options::default()
        };
        let report = RunReport {
            host: name.to_string(),
            failed,
            ..RunReport::default()
        };
        assert!(connect("127.0.0.1", &options).unwrap().send_report(&report.encode()));
    };
    send(&one, "127.0.0.2", 0);
    send(&other, "127.0.0.2", 7);
    let archive = Archive::below(&master.host.paths().state());
    support::wait_for("both reports", || archive.all().unwrap().len() == 2);
    let mut all = archive.all().unwrap();
    all.sort_by(|a, b| a.address.cmp(&b.address));
    let failed: Vec<_> = all
        .iter()
        .map(|stored| (&*stored.address, stored.report.failed))
        .collect();
    assert_eq!(failed, [("127.0.0.2", 0), ("127.0.0.3", 7)]);
}

#[test]
fn cfrun_summary_counts_changed_hosts() {
    let (caller, host) = (Host::new("127.0.0.2"), Host::new("127.0.0.1"));
    let root = host.root.path().display().to_string();
    let policy = format!("control:\n actionsequence = ( files )\nfiles:\n {root}/made mode=600 action=create\n");
    fs::write(host.work("inputs/cfagent.conf"), policy).unwrap();
    let cfagent = assert_cmd::cargo::cargo_bin!("cfagent").display().to_string();
    let script = format!("#!/bin/sh\nexec env DSAU_ROOT={root} {cfagent} -K \"$@\"\n");
    let agent = host.write("bin/agent", &script);
    support::write_program(agent, script);
    host.meets(&caller);
    let user = support::user().name;
    let policy = format!(
        "control:\n cfrunCommand = ( $ROOT/bin/agent )\n AllowUsers = ( {user} )\n\
         AllowMultipleConnectionsFrom = ( 127. )\nadmit:\n $ROOT/bin/agent 127.0.0.2\n"
    );
    let master = Master::start(host, &policy);
    let hosts = format!("bindtointerface=127.0.0.2\n127.0.0.1:{}\n", master.port);
    fs::write(caller.work("inputs/cfrun.hosts"), hosts).unwrap();
    let call = || {
        let mut command = Command::new(assert_cmd::cargo::cargo_bin!("cfrun"));
        command
            .arg("--summary")
            .env("DSAU_ROOT", caller.root.path())
            .env_remove("CFINPUTS");
        let output = command.output().unwrap();
        output::err(&output)
    };
    let first = call();
    let id = standing(&master.host).id;
    let told = |count: &str| {
        format!("cfrun: 1 hosts: 1 done{count}, 0 failed, 0 unreachable\ncfrun: policy {id} on 1 hosts\n")
    };
    assert_eq!(first, told(" (1 changed)"));
    // The second run changes nothing.
    assert_eq!(call(), told(""));
}

#[test]
fn client_retries_a_busy_server() {
    let (server, client) = (Host::new("127.0.0.1"), Host::new("127.0.0.2"));
    server.meets(&client);
    let master = Master::start(
        server,
        "control:\n MaxConnections = ( 1 )\n AllowMultipleConnectionsFrom = ( 127. )\nadmit:\n $ROOT/srv 127.0.0.2\n",
    );
    let come = |patience: u64| -> Result<Remote, SourceError> {
        let options = Options {
            paths: client.paths(),
            port: master.port,
            patience: Duration::from_secs(patience),
            bind: Some(client.address),
            ..Options::default()
        };
        connect("127.0.0.1", &options)
    };
    let first = come(0).unwrap();
    for patience in [0, 3] {
        let Err(SourceError::Unreachable(why)) = come(patience) else {
            panic!("there is room")
        };
        assert!(why.contains("too busy"), "{why}");
    }
    let waits = thread::spawn(move || {
        thread::sleep(Duration::from_secs(2));
        drop(first);
    });
    let began = Instant::now();
    come(300).unwrap();
    let waited = began.elapsed();
    assert!(waited >= Duration::from_secs(2), "{waited:?}");
    waits.join().unwrap();
}
