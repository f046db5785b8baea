//! `--in-order`.

use super::*;

/// A site whose agents note their addresses in one file when they are called.
fn site(clients: usize) -> (Site, impl Fn() -> String) {
    let site = Site::staged(clients);
    let log = site.server.host.root.path().join("order");
    for client in 0..clients {
        site.hook(
            client,
            &format!(
                "case $* in *--confirm*) ;; *) echo {} >>'{}' ;; esac",
                client + 2,
                log.display()
            ),
        );
    }
    site.write(MOTD, "two");
    (site, move || {
        fs::read_to_string(&log).unwrap_or_default().replace('\n', "")
    })
}

#[test]
fn hosts_take_their_turns_as_typed() {
    let (site, order) = site(4);
    site.cfrun(&[
        "--batch",
        "1",
        "--in-order",
        "127.0.0.5",
        "@web",
        "127.0.0.[4,3]",
        "127.0.0.5",
    ])
    .success();
    assert_eq!(order(), "5243");
    site.write(MOTD, "three");
    site.cfrun(&["--batch", "1", "127.0.0.5", "127.0.0.3"]).success();
    assert_eq!(order(), "524335");
}

#[test]
fn no_host_is_skipped() {
    let (mut site, order) = site(3);
    site.cfrun(&["--batch", "1", "--in-order", "127.0.0.4", "127.0.0.9", "127.0.0.2"])
        .code(2);
    site.clients[1].kill();
    site.cfrun(&["--batch", "1", "--in-order", "127.0.0.[4,3,2]"])
        .code(1)
        .stderr(contains("127.0.0.3 does not answer"));
    assert_eq!(order(), "");
    assert_eq!(site.motds(), ["one"; 3]);
}
