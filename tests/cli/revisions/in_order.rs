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
                "case $* in *--confirm* | *--dry-run*) ;; *) echo {} >>'{}' ;; esac",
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

#[test]
fn preview_shows_the_order() {
    let (site, order) = site(3);
    for batch in [&[][..], &["--batch", "1"]] {
        site.cfrun(&[batch, &["--preview", "--in-order", "127.0.0.[4,2,3]"]].concat())
            .success()
            .stderr(contains("the order would be: 127.0.0.4, 127.0.0.2, 127.0.0.3\n"));
    }
    site.cfrun(&["--in-order"]).code(2);
    site.cfrun(&["--preview", "--batch", "1"]).code(2);
    assert_eq!((order(), site.motds()), (String::new(), vec!["one".to_string(); 3]));
}

#[test]
fn paused_host_stops_the_order_before_it_begins() {
    let Some((_turn, site)) = agents::site() else { return };
    let root = |client: usize| site.clients[client].host.root.path();
    let mut pause = Command::new(assert_cmd::cargo::cargo_bin!("cfagent"));
    pause
        .env("DSAU_ROOT", root(1))
        .args(["--pause", "incident"])
        .assert()
        .success();
    site.write(MOTD, "two");

    site.cfrun(&["--preview", "--in-order"])
        .stderr(contains("would not begin because of 127.0.0.3: paused"));
    site.cfrun(&["--batch", "1", "--in-order"])
        .code(1)
        .stderr(contains("127.0.0.3 is paused"));
    assert_ne!(fs::read_to_string(root(0).join("copy/motd")).unwrap_or_default(), "two");

    site.cfrun(&["--no-freeze", "--exit-status"]).success();
    site.cfrun(&["--no-freeze", "--fail-paused"]).code(1);
    site.cfrun(&["--no-freeze", "--fail-paused", "127.0.0.2"]).success();
}
