//! A role on a real host: it arrives, yields to the site, goes back, and leaves.

use super::{STRICT, new_site};

const APP: &str = r#"rules 'classes: app = ( web )'
    put roles/app/defaults.toml $'port = 80\npeers = "web"\nsites = {}'
    put roles/app/defaults.debian.toml 'port = 81'
    put roles/app/defaults.redhat.toml 'port = 82'
    put roles/app/files/srv/port.cftemplate '{{app.port}}'
    put roles/app/files/srv/peers.cftemplate '{{#each (lookup members app.peers)}}{{host}}{{/each}}'
    put roles/app/files/srv/system any
    put roles/app/files.debian/srv/system debian
    put roles/app/templates/site.cftemplate '{{name}} in {{dir}}'
    put roles/app/role.cf 'control: dir = ( /srv )
        copy: $(role)/templates/site.cftemplate dest=$(dir)/$(app.sites) define=changed
        shellcommands: changed:: "/bin/echo app >>/run/changed"
            any:: "/bin/false" unless="/bin/grep -qv bad /srv/port"'
    put values/all.toml 'app.sites.shop.name = "Shop"'"#;

#[test]
fn role_arrives_goes_back_and_leaves() {
    let Some(site) = new_site(STRICT) else { return };
    let preview = site.ok(&format!("{APP}; cfrun --preview"));
    assert!(
        preview.contains("+Shop in /srv") && preview.contains("+81"),
        "{preview}"
    );
    assert_eq!(site.files(), "");
    site.ok("cfrun --batch 1; test ! -e /srv/port; test ! -e ../cfengine/roles");
    assert_eq!(
        site.client("cd /srv; cat peers port shop system"),
        "client1\n81\nShop in /srv\ndebian\n"
    );
    assert_eq!(site.client("cfagent -q --inform --exit-status"), "");

    site.push("put values/app.toml 'app.port = 90'; put master_files/all/srv/system site");
    assert_eq!(site.client("cat /srv/port /srv/system"), "90\nsite\n");
    site.ok("cfrun --rollback --exit-status");
    assert_eq!(site.client("cat /srv/port /srv/system"), "81\ndebian\n");

    let stopped = site.master("put roles/app/defaults.debian.toml 'port = \"bad\"'; cfrun --batch 1");
    assert!(
        stopped.code == 1 && stopped.all().contains("roles/app/role.cf:4"),
        "{}",
        stopped.all()
    );
    assert_eq!(site.client("cat /srv/port"), "81\n");
    site.ok("cfrun --rollback --exit-status; grep 81 roles/app/defaults.debian.toml; cfshow --fleet --exit-status");

    // The other role has the same names, and runs on the master too.
    site.push(
        r#"rules 'classes: app = ( web ) other = ( any )'; put roles/other/x x
        put roles/other/role.cf 'control: dir = ( /opt ) copy: $(role)/x dest=$(dir)/x define=changed
            shellcommands: changed:: "/bin/echo other >>/run/changed"'"#,
    );
    assert_eq!(
        site.client("cat /run/changed /opt/x /srv/shop"),
        "app\nother\nx\nShop in /srv\n"
    );
    site.ok("test -e /opt/x");
    site.push("web nobody");
    assert_eq!(site.files(), "");
    assert_eq!(site.client("ls /var/opt/dsau/cfengine/roles"), "other\n");
}

#[test]
fn checkout_may_have_only_roles() {
    let Some(site) = new_site(STRICT) else { return };
    let deploy = |edit: &str| {
        site.ok(&format!(
            "cd /root/site; {edit}; git add -A; git -c user.name=test -c user.email=test@example.com commit -qm edit
            cfrun --from . --exit-status --allow-deletions; cfrun --history | awk 'END {{ print $1 }}' >>/root/revisions"
        ))
    };
    site.ok("cp -r . /root/site; cd /root/site; rm -r master_files; git init -q");
    deploy(APP);
    deploy("put roles/app/defaults.debian.toml 'port = 91'");
    assert_eq!(site.client("cat /srv/port"), "91\n");
    site.ok("cfrun --history /srv/port | grep roles/app/defaults.debian.toml");
    deploy("rm -r roles values; rules control:");
    assert_eq!(site.files(), "");
    site.ok("cfrun --revision $(head -n 1 /root/revisions) --allow-stale --exit-status; test ! -e roles");
    assert_eq!(site.client("cat /srv/port"), "81\n");
}

#[test]
fn files_stay_while_their_role_cannot_be_fetched_or_may_return() {
    let Some(site) = new_site(STRICT) else { return };
    site.push("put master_files/web/srv/file text");
    site.client("cd /var/opt/dsau/cfengine; mkdir roles; mount -t tmpfs -o ro none roles; touch /run/wanted");
    let push = site.master(
        "put roles/app/role.cf ''; mkdir roles/app/files; mv master_files/web/srv roles/app/files
        rules 'classes: web:: app = ( FileExists(/run/wanted) )'; cfrun --exit-status",
    );
    assert_eq!((push.code, site.files()), (1, "file".into()), "{}", push.all());
    site.client("umount /var/opt/dsau/cfengine/roles");
    site.push("put roles/app/files/srv/more text");
    site.client("rm /run/wanted");
    site.push("put master_files/all/srv/other text");
    assert_eq!(site.files(), "file more other");
}
