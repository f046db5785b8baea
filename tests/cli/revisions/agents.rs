//! The whole way of a push, with real agents: `cfrun`, the client's `cfservd`, `cfagent`, and the master's `cfservd`.

use std::net::TcpListener;

use super::*;

/// All clients share the file system, so the policy takes their root and address from the environment.
pub(super) const CONTROL: &str = "control:
    actionsequence = ( copy )
    IfElapsed = ( 0 )
    root = ( ExecResult(/usr/bin/printenv DSAU_ROOT) )
    BindToInterface = ( ExecResult(/usr/bin/printenv ADDRESS) )";

/// A staged site of two clients that copy the golden files to `copy`, and fail if one of them says "bad". The file must outlive it.
pub(super) fn site() -> Option<(fs::File, Site)> {
    // An agent calls its master on the standard port, so these tests take turns.
    let turn = fs::File::open(std::env::current_exe().unwrap()).unwrap();
    turn.lock().unwrap();
    let port = dsau::sync::port();
    if TcpListener::bind((SERVER, port)).is_err() {
        testkit::skip(format_args!("needs the free port {port}"));
        return None;
    }
    let mut site = Site::live(2, &format!("BindToInterface = ( {SERVER} )"));
    site.server.kill();
    site.server.port = port;
    site.server.again();

    let copy = |source: &str, dest: &str| {
        let source = site.path(source);
        let rule = format!("{} dest=$(root)/{dest} server={SERVER}", source.display());
        format!("{CONTROL}\ncopy: {rule} recurse=inf type=checksum backup=false\n")
    };
    let update = copy("inputs", "var/opt/dsau/cfengine/inputs");
    let check = "control: actionsequence = ( shellcommands )\nshellcommands: \"/bin/grep -qv bad $(root)/copy/motd\"\n";
    site.write("inputs/update.conf", &update);
    site.write("inputs/cfagent.conf", &(copy("master_files/all", "copy") + check));
    for (number, client) in site.clients.iter().enumerate() {
        let (root, address) = (client.host.root.path().display(), client.host.address);
        let agent = assert_cmd::cargo::cargo_bin!("cfagent").display();
        site.hook(
            number,
            &format!("DSAU_ROOT='{root}' ADDRESS={address} exec '{agent}' --force-net-copy \"$@\""),
        );
        fs::write(client.host.work("inputs/update.conf"), &update).unwrap();
    }
    staging::enable(&site.master()).unwrap();
    Some((turn, site))
}

#[test]
fn push_reaches_the_disks_stops_and_goes_back() {
    let Some((_turn, site)) = site() else { return };
    let on_disk = || {
        let read = |client: &Master| fs::read_to_string(client.host.root.path().join("copy/motd")).unwrap();
        Vec::from_iter(site.clients.iter().map(read))
    };
    site.cfrun(&["--exit-status"]).success();
    assert_eq!(on_disk(), ["one", "one"]);

    site.write(MOTD, "two");
    site.cfrun(&["--batch", "1"]).success();
    assert_eq!(on_disk(), ["two", "two"]);

    site.write(MOTD, "three");
    site.cfrun(&["--exit-status"]).success();
    site.cfrun(&["--rollback", "--exit-status"]).success();
    assert_eq!(on_disk(), ["two", "two"]);

    let calls_before = site.calls(1).len();
    site.write(MOTD, "bad");
    site.cfrun(&["--batch", "1"]).code(1);
    assert_eq!(on_disk(), ["two", "two"]);
    assert_eq!(site.calls(1).len(), calls_before, "the second host was called");
}
