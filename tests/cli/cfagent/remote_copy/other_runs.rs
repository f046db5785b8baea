//! A run that begins while another one of the same host, such as a preview, is connected to the server.

use std::{fs, thread};

use support::agent_once;
use support::server::{Host, Master, SERVER};

#[test]
fn run_waits_for_the_connection_of_another_one() {
    let (server, client) = (Host::new(SERVER), Host::new("127.0.0.2"));
    server.meets(&client);
    let source = server.write("srv/motd", "hello\n");
    let master = Master::start(server, "admit:\n $ROOT/srv 127.0.0.2 root=127.0.0.2\n");
    let copy = client.root.path().join("motd");
    let policy = format!(
        "control:\n actionsequence = ( copy )\n BindToInterface = ( 127.0.0.2 )\ncopy:\n {} dest={} server={SERVER}\n",
        source.display(),
        copy.display(),
    );
    let file = client.write("p.cf", &policy);

    let other_run = master.connect(&client).unwrap();
    let (paths, port) = (client.paths(), master.port);
    let run = thread::spawn(move || agent_once::run(&paths, &file, port));
    master.says("Denying repeated connection");
    drop(other_run);

    let said = run.join().unwrap();
    assert_eq!(said.status, 0, "{:#?}", said.lines);
    assert_eq!(fs::read_to_string(copy).unwrap(), "hello\n");
}
