//! Hosts with the same short name in two data centres.

use std::net::IpAddr;

use dsau_base::sys::Paths;
use dsau_cluster::applied::Applied;
use dsau_setup::dialog::ReplayDialog;
use dsau_setup::remote::{RemoteError, ScriptCall, ScriptOutput, ScriptRunner};

use crate::clients::{resolve, retry_list};
use crate::cluster::lookup;
use crate::transaction::record::record;
use crate::{Answers, NameError, NameService, Options, SystemClusterHost, Wizard, WizardError, local, names};

/// The last byte of each address, and its names. The first name is the canonical one.
const HOSTS: [(u8, &[&str]); 9] = [
    (1, &["admin.dc1", "admin"]),
    (2, &["admin.dc2"]),
    (3, &["node1.dc1", "node1"]),
    (4, &["node1.dc2"]),
    (5, &["node1.heartbeat"]),
    (6, &["web.dc1"]),
    (7, &["web.dc2"]),
    (8, &["box"]),
    (9, &["box.dc2"]),
];

struct Network;

impl NameService for Network {
    fn own(&self) -> Option<String> {
        Some("admin".into())
    }

    fn canonical(&self, name: &str) -> Option<String> {
        let (_, names) = HOSTS.iter().find(|(_, names)| names.contains(&name))?;
        Some(names[0].into())
    }

    fn addresses(&self, name: &str) -> Vec<IpAddr> {
        HOSTS
            .iter()
            .filter(|(_, names)| names.contains(&name))
            .map(|(last, _)| [192, 0, 2, *last].into())
            .collect()
    }

    fn interfaces(&self) -> Vec<IpAddr> {
        self.addresses("admin")
    }
}

impl ScriptRunner for Network {
    fn run(&self, _: &ScriptCall) -> Result<ScriptOutput, RemoteError> {
        unreachable!("no host is contacted")
    }
}

/// Runs a test on the master admin.dc1, which is in a cluster with node1.dc1 and node2.
fn on_master(clients: &str, test: impl FnOnce(&mut Wizard<'_>)) {
    let top = tempfile::tempdir().unwrap();
    let paths = Paths::under(top.path());
    let node = |name, last| format!("NODE_NAME {name}\nNETWORK_INTERFACE eth0\nHEARTBEAT_IP 192.0.2.{last}\n");
    let nodes = [node("admin", 1), node("node1", 5), node("node2", 10)].concat();
    let applied = Applied {
        cluster: format!("CLUSTER_NAME c\n{nodes}"),
        ..Applied::default()
    };

    let inputs = paths.master().join("inputs");
    local::write(&paths.at("/etc/cmcluster/cmclconfig"), &applied.to_bytes(), 0o600).unwrap();
    local::write(&inputs.join("update.conf"), b"policyhost = ( admin.dc1 )\n", 0o600).unwrap();
    local::write(&inputs.join("cfrun.hosts"), clients.as_bytes(), 0o600).unwrap();
    assert!(lookup::own_cluster(&paths, &Network).unwrap().is_some());
    test(&mut Wizard {
        paths: &paths,
        names: &Network,
        remote: &Network,
        host: &SystemClusterHost,
        dialog: &mut ReplayDialog::new(&mut Vec::new()),
        options: Options::default(),
    });
}

#[test]
fn namesake_is_not_a_member() {
    on_master("", |wizard| {
        for (name, is_node, is_own) in [
            ("admin", true, true),
            ("ADMIN.dc1", true, true),
            ("admin.dc2", false, false),
            ("node1", true, false),
            ("node1.dc1", true, false),
            ("node1.heartbeat", true, false),
            ("node1.dc2", false, false),
            ("node1.unknown", false, false),
            ("localhost", false, false),
        ] {
            assert_eq!(lookup::is_node(wizard.paths, &Network, name), is_node, "{name}");
            assert_eq!(lookup::is_own(wizard.paths, &Network, name), is_own, "{name}");
        }
    });
}

#[test]
fn namesakes_stay_in_the_answers() {
    on_master("admin.dc1\nadmin.dc2\nnode1.dc1\nnode1.dc2\n", |wizard| {
        record(wizard.env(), &names::find(&Network, "admin", true).unwrap()).unwrap();
        let answers = Answers::load(&wizard.paths.wizard_answers()).unwrap();
        assert_eq!(answers.clients, ["admin.dc2", "node1.dc2"]);
    });
}

#[test]
fn new_namesake_of_the_master_needs_domains() {
    for (master, client, listed, is_refused) in [
        ("admin.dc1", "admin.dc2", "", false),
        ("box", "box.dc2", "", true),
        ("box.dc2", "box", "", true),
        ("box", "box.dc2", "box.dc2\n", false),
    ] {
        on_master(listed, |wizard| {
            let master = names::find(&Network, master, true).unwrap();
            let found = resolve::client_host(wizard.env(), client, &master);
            if is_refused {
                assert!(matches!(found, Err(WizardError::Name(NameError::LikeMaster { .. }))));
            } else {
                assert_eq!(found.unwrap().name, client);
            }
        });
    }
}

#[test]
fn ambiguous_name_changes_no_client() {
    on_master("admin.dc2\nweb.dc1\nweb.dc2\ndb.dc1\n", |wizard| {
        let is_refused = |result| matches!(result, Err(WizardError::Name(NameError::Ambiguous { .. })));
        retry_list::add_retries(wizard.paths, &Network, &["db.dc2".into()], false).unwrap();
        for name in ["admin", "web", "db"] {
            assert!(is_refused(wizard.remove_clients(&[name.into()])), "{name}");
        }
        assert!(is_refused(wizard.rename("admin", "box")));
    });
}

#[test]
fn namesakes_stay_listed_for_a_retry() {
    on_master("", |wizard| {
        let listed = ["node1", "web.dc1", "web.dc2"].map(String::from);
        retry_list::add_retries(wizard.paths, &Network, &listed, false).unwrap();
        for name in ["web", "node1.unknown", "node1.dc2", "web.dc2"] {
            retry_list::drop_retries(wizard.env(), wizard.dialog, &[name.into()]).unwrap();
        }
        assert_eq!(retry_list::load_retries(wizard.paths).unwrap(), ["node1", "web.dc1"]);
    });
}
