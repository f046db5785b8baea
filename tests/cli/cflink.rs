//! The keeper and the relay, with a script in the place of ssh. The lab has them with a real sshd.

use std::fs;
use std::io::{Read, Write};

use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Command};
use std::time::Duration;

use dsau::keys::KeyStore;
use dsau::route::{self, Hop, LinkRecord, sockets};
use dsau::sys::{Paths, wait};

const PATIENCE: Duration = Duration::from_secs(20);

/// A master whose keeper has a link to the host web1. Sockets stand in for cfservd on both sides.
struct Linked {
    master: Paths,
    host: Paths,
    master_server: UnixListener,
    host_server: UnixListener,
    keeper: Child,
    _top: tempfile::TempDir,
}

impl Linked {
    fn start() -> Linked {
        let top = tempfile::tempdir().unwrap();
        let [master, host] = ["m", "h"].map(|name| Paths::under(top.path().join(name)));
        fs::create_dir_all(master.links()).unwrap();
        fs::create_dir_all(host.link().join("relay")).unwrap();

        let ssh = top.path().join("ssh");
        let root = top.path().join("h");
        let cflink = assert_cmd::cargo::cargo_bin!("cflink");
        let relay = format!(
            "DSAU_ROOT={} SSH_ORIGINAL_COMMAND='link m' exec {} --relay",
            root.display(),
            cflink.display()
        );
        support::write_program(&ssh, format!("#!/bin/sh\nprintf 'from a start-up file'\n{relay}\n"));

        let store = KeyStore::at(master.ppkeys());
        store.prepare().unwrap();
        store.store_link("web1", &record()).unwrap();
        let keeper = Command::new(cflink)
            .arg("--keep")
            .env("DSAU_ROOT", top.path().join("m"))
            .env("DSAU_SSH", ssh)
            .spawn()
            .unwrap();
        Linked {
            master_server: UnixListener::bind(sockets::master_server(&master)).unwrap(),
            host_server: UnixListener::bind(sockets::host_server(&host)).unwrap(),
            master,
            host,
            keeper,
            _top: top,
        }
    }
}

impl Drop for Linked {
    fn drop(&mut self) {
        let _ = self.keeper.kill();
        let _ = self.keeper.wait();
    }
}

fn record() -> LinkRecord {
    LinkRecord {
        login: Hop {
            user: "cflink".into(),
            host: "web1".into(),
            port: 22,
            host_keys: Vec::new(),
            private_key: String::new(),
            public_key: String::new(),
            admin_login: String::new(),
        },
        jumps: Vec::new(),
        proxy_command: None,
        address: None,
    }
}

/// Sends more than all buffers on the way can hold.
fn assert_carries(mut from: UnixStream, mut to: UnixStream) {
    let sent: Vec<u8> = (0..3_000_000u32).map(|number| (number % 251) as u8).collect();
    let mut received = Vec::new();
    std::thread::scope(|scope| {
        let sent = &sent;
        scope.spawn(move || from.write_all(sent).unwrap());
        to.read_to_end(&mut received).unwrap();
    });
    assert!(received == sent, "{} bytes have arrived", received.len());
}

#[test]
fn link_carries_both_directions() {
    let linked = Linked::start();
    let call = route::call(&linked.master, "web1", PATIENCE).unwrap();
    assert_carries(call, linked.host_server.accept().unwrap().0);

    let agent = route::connect_to_master(&linked.host, PATIENCE).unwrap();
    let (mut served, _) = linked.master_server.accept().unwrap();
    assert_eq!(sockets::read_line(&mut served).unwrap(), "web1");
    assert_carries(served, agent);
}

#[test]
fn connection_outlives_a_new_login() {
    let linked = Linked::start();
    let call = route::call(&linked.master, "web1", PATIENCE).unwrap();
    route::request_login(&linked.host, PATIENCE).unwrap();
    assert_carries(linked.host_server.accept().unwrap().0, call);
}

#[test]
fn link_ends_with_its_record() {
    let linked = Linked::start();
    let mut call = route::call(&linked.master, "web1", PATIENCE).unwrap();
    fs::remove_file(linked.master.ppkeys().join("ssh-link@web1")).unwrap();
    assert_eq!(call.read(&mut [0]).unwrap(), 0);

    let connect = || UnixStream::connect(sockets::relay(&linked.host));
    assert!(wait::poll(PATIENCE, Duration::from_millis(20), connect, Result::is_err).is_err());
    assert!(route::call(&linked.master, "web1", PATIENCE).is_err());
}
