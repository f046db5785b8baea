//! Generated units and instances of templates, as their rules come and go.

use support::lab_site::LabSite;

use super::site_with_systemd;

/// Stands in for Quadlet, and for a generator that dsau does not know. While a unit runs, its file in /srv has the text of its source.
const GENERATOR: &str = r#"#!/bin/sh
for source in $(find /etc/containers/systemd /etc/jobs -name '*.container' -o -name '*.pod' -o -name '*.job'); do
    name=$(basename "$source" | sed 's/\.pod$/-pod/; s/\..*//')
    text=$(cat "$source" "$source".d/*.conf | xargs)
    [ "${text#invalid}" = "$text" ] || continue
    printf '%s\n' '[Unit]' "SourcePath=$source" '[Service]' "ExecStartPre=/bin/sh -c 'echo $text >/srv/%N; ! grep bad /srv/%N'" \
        'ExecStart=/bin/sleep 7777' 'ExecReload=/bin/true' 'ExecStopPost=/bin/rm -f /srv/%N' >"$1/$name.service"
done
"#;
const QUADLETS: &str = "master_files/web/etc/containers/systemd";
const ROLLBACK: &str = "cfrun --rollback --preview --exit-status; cfrun --rollback --exit-status";

fn with_generator() -> Option<LabSite> {
    let site = site_with_systemd()?;
    site.lab.write("client1", "/root/generator", GENERATOR);
    site.client("install -D /root/generator /etc/systemd/system-generators/boxes");
    site.push("");
    Some(site)
}

#[test]
fn quadlet_follows_its_source() {
    let Some(site) = with_generator() else { return };
    let is_gone = "test -z \"$(ls /srv)\" && ! systemctl cat shop && ! pgrep -fx '/bin/sleep 7777'";
    let preview = site.ok(&format!(
        "put {QUADLETS}/shop.container one; put {QUADLETS}/sub/all.pod pod; put {QUADLETS}/worker@.container work
        rules 'services: web:: shop settle=0 all-pod settle=0 worker@a settle=0'; cfrun --preview --exit-status"
    ));
    assert!(preview.contains("all-pod") && !preview.contains("enable"), "{preview}");
    site.push("");
    assert_eq!(site.files(), "all-pod shop worker@a");
    site.ok(ROLLBACK);
    site.client(is_gone);

    site.push(&format!(
        "put {QUADLETS}/shop.container two; put {QUADLETS}/worker@.container work
        rules 'services: web:: shop settle=0 worker@a settle=0'"
    ));
    site.push(&format!("put {QUADLETS}/shop.container.d/a.conf more"));
    assert_eq!(site.client("cat /srv/shop"), "two more\n");
    for text in ["bad", "invalid"] {
        let bad = site.master(&format!("put {QUADLETS}/shop.container {text}; cfrun --exit-status"));
        assert_ne!(bad.code, 0);
        assert_eq!(site.client("cat /srv/shop"), "two more\n");
    }
    site.push(&format!("put {QUADLETS}/shop.container three"));

    site.push("web nobody");
    site.client(is_gone);
    site.ok(ROLLBACK);
    assert_eq!(site.client("cat /srv/shop /srv/worker@a"), "three more\nwork\n");
    site.push(&format!(
        "web client1; rm -r {QUADLETS}; rules 'services: web:: shop state=stopped worker@a state=stopped'"
    ));
    site.client(is_gone);
}

#[test]
fn unit_of_any_generator_comes_and_goes() {
    let Some(site) = with_generator() else { return };
    let source = "master_files/web/etc/jobs/mail.job";
    let bad = site.master(&format!(
        "put {source} bad; rules 'services: web:: mail watch=/etc/jobs settle=0'; cfrun --exit-status"
    ));
    assert_ne!(bad.code, 0);
    site.client("test ! -e /etc/jobs/mail.job; ! systemctl cat mail");
    site.push(&format!("put {source} one; rules 'services: web:: mail settle=0'"));
    site.push(&format!("put {source} two"));
    assert_eq!(site.client("cat /srv/mail"), "two\n");
    site.ok(ROLLBACK);
    assert_eq!(site.client("cat /srv/mail"), "one\n");
    site.push(&format!("rm {source}; rules control:"));
    assert_eq!(site.files(), "");
    site.ok(ROLLBACK);
    assert_eq!(site.files(), "mail");
}

/// Each instance needs one file that systemd reads, one that its command names, and one that only its program finds.
fn with_instances() -> Option<LabSite> {
    let site = site_with_systemd()?;
    site.push(
        r#"put master_files/web/etc/systemd/system/shop@.service "$(printf '%s\n' '[Service]' EnvironmentFile=/srv/env-%i \
            WorkingDirectory=/srv 'ExecStartPre=/bin/cat /srv/arg-%i %i.conf' 'ExecStart=/bin/sleep 7777' \
            '[Install]' WantedBy=multi-user.target)"
        put values/web.toml 'shops = ["red", "blue"]'; put master_files/web/srv/red.conf text; put master_files/web/srv/blue.conf text
        rules 'copy: web::
            $(masterdir)/templates/file server=$(policyhost) dest=/srv/env-$(shops)
            $(masterdir)/templates/file server=$(policyhost) dest=/srv/arg-$(shops)
            services: web:: shop@$(shops) settle=0'"#,
    );
    Some(site)
}

#[test]
fn instance_keeps_its_files_until_it_is_disabled() {
    let Some(site) = with_instances() else { return };
    let all = site.files();
    site.push(r#"put values/web.toml 'shops = ["red", "blue", "green"]'; put master_files/web/srv/green.conf text"#);
    site.ok(ROLLBACK);
    assert_eq!(site.files(), all);
    site.client("! systemctl is-active shop@green && ! systemctl is-enabled shop@green");

    let preview = site
        .ok(r#"put values/web.toml 'shops = ["red"]'; rm -f master_files/web/srv/{blue,green}.conf; cfrun --preview"#);
    for output in [preview, site.push("")] {
        assert!(
            output.contains("/srv/env-blue: the service shop@blue needs it"),
            "{output}"
        );
    }
    assert_eq!(site.client("cfagent -qK --exit-status"), "");
    site.client("systemctl restart shop@blue; systemctl disable --now shop@blue");
    site.push("put master_files/web/etc/other text");
    assert_eq!(site.files(), "arg-red env-red red.conf");
    assert_eq!(site.client("cfagent --leftovers"), "");

    site.push("rules control:");
    site.client("systemctl restart shop@red; cfagent --dismiss");
    site.push("put master_files/web/etc/other again");
    site.client("systemctl restart shop@red");
}

#[test]
fn instances_end_with_their_template() {
    let Some(site) = with_instances() else { return };
    site.client("systemctl enable shop@manual");
    let preview = site.ok("web nobody; cfrun --preview");
    assert!(
        preview.contains("shop@blue") && !preview.contains("left behind"),
        "{preview}"
    );
    site.push("");
    site.client("! pgrep -fx '/bin/sleep 7777' && ! find /etc/systemd | grep shop@");
    assert_eq!(site.files(), "");
    site.ok(ROLLBACK);
    site.client("systemctl is-enabled shop@manual; for shop in shop@red shop@blue; do systemctl is-active $shop; systemctl is-enabled $shop; done");
}

#[test]
fn service_that_stays_keeps_its_drop_in() {
    let Some(site) = site_with_systemd() else { return };
    site.lab
        .write("client1", "/etc/systemd/system/shop.service", "[Service]\nType=exec\n");
    site.push(
        r"put master_files/web/etc/systemd/system/shop.service.d/start.conf $'[Service]\nExecStart=/bin/sleep 7777'
        rules 'services: web:: shop settle=0'",
    );
    site.push("web nobody");
    site.client("systemctl daemon-reload; systemctl restart shop");
}
