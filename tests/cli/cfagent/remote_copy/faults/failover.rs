//! A server whose address is silent for a while, as during a failover.

use std::net::{TcpListener, TcpStream};
use std::thread::{scope, sleep};
use std::time::Duration;

use dsau::fsx::Source;
use dsau::sync::{Options, connect};
use nix::sys::socket::{Backlog, listen};
use support::server::{Host, Master, SERVER, all};

use super::CLIENT;

#[test]
fn client_reconnects_if_the_address_returns_before_the_limit() {
    let (server, client) = (Host::new(SERVER), Host::new(CLIENT));
    server.meets(&client);
    let mut master = Master::start(server, "admit:\n $ROOT/srv 127.0.0.2\n");
    let options = Options {
        connect: Duration::from_millis(10_900),
        ..master.options(&client)
    };
    let mut remote = connect(SERVER, &options).unwrap();
    master.kill();
    // While its queue is full, the kernel drops calls to this listener.
    let address = (SERVER, options.port);
    let successor = (0..600)
        .find_map(|_| {
            sleep(Duration::from_millis(100));
            TcpListener::bind(address).ok()
        })
        .unwrap();
    listen(&successor, Backlog::new(0).unwrap()).unwrap();
    let _queued = TcpStream::connect(address).unwrap();
    scope(|scope| {
        let request = scope.spawn(|| remote.manifest("/srv".as_ref(), &all()).map(drop));
        // The kernel alone calls after 7 s, and then not before 11 s.
        sleep(Duration::from_millis(7_700));
        successor.accept().unwrap();
        successor.set_nonblocking(true).unwrap();
        let mut caller = None;
        while caller.is_none() && !request.is_finished() {
            sleep(Duration::from_millis(50));
            caller = successor.accept().ok().map(|(_, from)| from.ip());
        }
        assert_eq!(caller, Some(client.address));
    });
}
