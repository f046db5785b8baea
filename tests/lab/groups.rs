//! A host gets what the site says about its listed name, and what no longer applies is removed or listed.

mod roles;
mod units;

use support::lab::Lab;
use support::lab_site::LabSite;

const STAGED: &str = "--enable files --enable staging";
const STRICT: &str = "--enable files --enable staging --enable strict --enable secrets";
/// `put PATH TEXT` writes a file of the site, `rules TEXT` replaces the rules of the test, and `web HOST...` the members of that group.
const PRELUDE: &str = r#"set -e; cd /var/opt/dsau/cfengine_master
    put() { install -D -m 644 /dev/stdin "$1" <<<"$2"; }
    secret() { mkdir -p "${1%/*}"; echo "$2" | age -R recipients -o "$1.age"; }
    rules() { echo "$1" >inputs/cf.rules; }
    web() { echo "classes: any:: web = ( $* )" >inputs/cf.groups; }"#;
const FROM: &str = "$(masterdir)/templates/file server=$(policyhost)";

fn site_on(lab: Lab, options: &str) -> LabSite {
    let site = LabSite::new(lab, options, PRELUDE);
    site.ok(
        "web client1; rules 'control:'; put templates/file text; echo 'import: any:: cf.groups cf.rules' >>inputs/cf.main",
    );
    site
}

fn new_site(options: &str) -> Option<LabSite> {
    Some(site_on(Lab::trusted(2)?, options))
}

fn site_with_systemd() -> Option<LabSite> {
    let lab = Lab::of(&["master", "client1:systemd"])?;
    let key = lab.ok(
        "master",
        "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cat /root/.ssh/id_ed25519.pub",
    );
    lab.write("client1", "/root/.ssh/authorized_keys", key);
    lab.ok("master", "ssh-keyscan -t ed25519 client1 >/root/.ssh/known_hosts");
    Some(site_on(lab, STRICT))
}

#[test]
fn rollback_names_the_secrets_that_a_host_has_seen() {
    let Some(site) = new_site(STRICT) else { return };
    site.push("web nobody; secret master_files/web/srv/key the-key");
    site.push("web client1");
    assert_eq!(site.files(), "key");
    let output = site.ok("cfrun --rollback --exit-status");
    let warning = "rotate master_files/web/srv/key.age: it is no longer for client1";
    assert!(output.contains(warning), "{output}");
    assert_eq!(site.files(), "");
}

#[test]
fn former_group_takes_its_files_and_secrets_along() {
    let Some(site) = new_site(STRICT) else { return };
    site.client("echo own >/srv/adopted");
    site.push(&format!(
        "put master_files/web/srv/dir/file text; put master_files/web/srv/adopted text; put master_files/web/srv/edited text
        secret master_files/web/srv/key the-key; secret values/web/password the-password; put values/web.toml 'sites = [\"a\"]'
        echo 'copy: {FROM} dest=/srv/$(sites).site' >inputs/cf.web; rules 'import: web:: cf.web copy: web:: {FROM} dest=/srv/plain'"
    ));
    let all = site.files();
    assert_eq!(all, "a.site adopted dir edited key plain");
    site.push("secret master_files/web/srv/key the-key-2");
    // What a rollback has withdrawn is named in every later call.
    site.push("put master_files/all/srv/withdrawn text");
    site.ok("cfrun --rollback client1 --exit-status; cfrun --rollback --exit-status");
    site.client("echo mine >/srv/edited");

    let preview = site.ok("web nobody; cfrun --preview");
    for text in [
        "/srv/key",
        "/srv/plain",
        "/srv/a.site",
        "/srv/edited",
        "rotate values/web/password.age",
    ] {
        assert!(preview.contains(text), "{text}: {preview}");
    }
    assert_eq!(site.files(), all);
    assert!(site.push("").contains("left behind: /srv/edited"));
    assert_eq!(site.files(), "adopted edited");
    site.client("! grep -rl -e the-key -e the-password /var/opt/dsau --exclude-dir=revisions --exclude-dir=undo");
    site.ok("cfrun --rollback --exit-status; ! cfshow --fleet | grep 'left behind'");
    assert_eq!(site.files(), all);

    site.ok("web nobody; cfrun --exit-status --allow-deletions --allow-stopped");
    let listed = site
        .client("cfagent --leftovers | grep -q adopted; rm /srv/adopted; cfagent -K >/dev/null; cfagent --leftovers");
    assert_eq!(listed, "");
}

#[test]
fn other_site_lists_what_a_strict_one_removes() {
    let Some(site) = new_site(STAGED) else { return };
    site.push("put master_files/web/srv/file text; rules 'control: actionsequence = ( users ) users: web:: deploy'");
    // It learns of the change by a scheduled run.
    site.client("/sbin/init.d/cfservd stop");
    site.ok("web nobody; cfrun");
    site.client("cfagent -q; /sbin/init.d/cfservd start");
    let overview = site.ok("cfshow --fleet --exit-status");
    assert!(
        overview.contains("left behind: /srv/file") && overview.contains("left behind: account deploy"),
        "{overview}"
    );
    site.client("cfagent --dismiss; test -z \"$(cfagent --leftovers)\"");
    site.push("csync_wizard --enable strict");
    assert_eq!(site.files(), "file");
    site.ok("! cfshow --fleet | grep 'left behind'");
}

#[test]
fn only_the_revision_removes_a_file() {
    let Some(site) = new_site(STRICT) else { return };
    site.client("touch /root/on");
    site.push(&format!(
        "put master_files/flag/srv/classdir text; echo 'copy: {FROM} dest=/srv/imported' >inputs/cf.flag
        rules 'classes: flag = ( FileExists(/root/on) ) control: name = ( ExecResult(/bin/ls /root/on) ) import: flag:: cf.flag
            copy: flag:: {FROM} dest=/srv/guarded  any:: {FROM} dest=/srv/computed$(name) {FROM} dest=/srv/old'"
    ));
    site.client("rm /root/on");
    site.push("sed -i 's,/srv/old,/srv/new,; s,ls /root/on,echo /other,' inputs/cf.rules");
    assert_eq!(site.files(), "classdir computed guarded imported new");
    site.client("test -e /srv/computed/root/on");
}

#[test]
fn mistake_or_another_action_removes_nothing() {
    let Some(site) = new_site(STRICT) else { return };
    let key = site.ok("cat /root/.ssh/id_ed25519.pub | tee templates/keys");
    site.client("useradd -m ops; install -d -o ops /home/ops/.ssh");
    site.push(&format!(
        "put master_files/web/srv/file text; put templates/tree/conf/a text; rules 'copy: web:: {FROM} dest=/srv/link
            $(masterdir)/templates/keys dest=/home/ops/.ssh/authorized_keys owner=ops server=$(policyhost)
            $(masterdir)/templates/tree dest=/srv/tree recurse=inf server=$(policyhost)'"
    ));
    let all = site.files();
    site.ok("put master_files/all/etc/new text; cfrun client1 -- -N web");
    assert_eq!(site.files(), all);
    assert_ne!(site.master("sed -i s/web/www/ inputs/cf.groups; cfrun").code, 0);
    assert_eq!(site.files(), all);

    let pushed = site.ok(&format!(
        "web client1; rules 'links: web:: /srv/link ->! /srv/file users: web:: ops sshkey=\"{}\"
            copy: web:: $(masterdir)/templates/typo dest=/srv/tree/conf recurse=inf server=$(policyhost)'; cfrun --no-check",
        key.trim()
    ));
    assert!(
        !pushed.contains("Removing") && !pushed.contains("left behind"),
        "{pushed}"
    );
    site.client("test -e /srv/tree/conf/a; test -L /srv/link; test -s /home/ops/.ssh/authorized_keys");
}

#[test]
fn unit_is_stopped_before_its_file_goes() {
    let Some(site) = site_with_systemd() else { return };
    let unit = "$'[Service]\\nExecStart=/bin/sleep 7777\\n[Install]\\nWantedBy=multi-user.target'";
    site.client(&format!(
        "echo {unit} | sed s/7777/8888/ >/etc/systemd/system/foreign.service; systemctl daemon-reload"
    ));
    site.push(&format!(
        "put master_files/web/etc/systemd/system/own.service {unit}; put master_files/web/srv/own text; put master_files/web/srv/foreign text
        rules 'services: web:: own watch=/srv/own settle=0 foreign watch=/srv/foreign settle=0'"
    ));
    let runs = "pgrep -fx '/bin/sleep 7777'; test -L /etc/systemd/system/multi-user.target.wants/own.service";
    site.client(runs);
    assert!(site.push("web nobody").contains("left behind: service foreign"));
    site.client(
        "! pgrep -fx '/bin/sleep 7777' && ! find /etc/systemd | grep own.service && pgrep -fx '/bin/sleep 8888'",
    );
    assert_eq!(site.files(), "foreign");
    site.ok("cfrun --rollback --exit-status");
    site.client(runs);
}

#[test]
fn unit_without_a_rule_is_stopped_before_its_script_goes() {
    let Some(site) = site_with_systemd() else { return };
    site.push(
        "put master_files/web/etc/systemd/system/own.service $'[Service]\\nExecStart=/bin/sleep 7777\\nExecStop=/bin/sh /srv/stop'
        put master_files/web/srv/stop 'touch /run/stopped'; put master_files/web/srv/other text",
    );
    site.client("systemctl daemon-reload; systemctl start own");
    site.push("rm master_files/web/etc/systemd/system/own.service master_files/web/srv/stop");
    site.client("test -e /run/stopped");
    assert_eq!(site.files(), "other");
}

#[test]
fn retired_service_and_its_account_come_back() {
    let Some(site) = site_with_systemd() else { return };
    site.push(
        "put master_files/web/etc/systemd/system/own.service $'[Service]\\nUser=own\\nExecStart=/bin/sleep 7777'
        put master_files/web/srv/own one; rules 'users: web:: own state=present later services: web:: own state=running'",
    );
    site.push("put master_files/web/srv/own two");
    site.push(
        "rm master_files/web/etc/systemd/system/own.service master_files/web/srv/own
        sed -i 's/own state=present/own state=absent/; s/own state=running/own state=stopped/' inputs/cf.*",
    );
    site.client("! id own");
    site.ok("cfrun --rollback --preview --exit-status");
    site.ok("cfrun --rollback; cfrun --exit-status && cfshow --fleet --exit-status");
    site.client("pgrep -u own -x sleep && test $(stat -c %U /home/own) = own");
}

#[test]
fn group_that_outlasts_a_rollback_is_listed() {
    let Some(site) = new_site(STRICT) else { return };
    site.push("rules 'users: web:: anna groups=users'");
    site.push("sed -i 's/anna groups=users/&,sudo/' inputs/cf.*");
    site.ok("cfrun --rollback && cfshow --fleet | grep 'user anna in group sudo'");
    site.client("gpasswd -d anna sudo");
    site.ok("cfrun && ! cfshow --fleet | grep 'anna in group'");
}

#[test]
fn file_that_was_not_undone_fails_its_host_until_dismissed() {
    let Some(site) = new_site(STRICT) else { return };
    site.push("");
    site.push("rules 'editfiles: web:: { /etc/fstab AppendIfNoSuchLine \"# pushed\" }'");
    site.client("echo '# local' >>/etc/fstab");
    site.ok("cfrun --rollback");
    site.client("cfagent -q -K");
    let overview = site.master("cfshow --fleet --exit-status");
    assert!(
        overview.code == 1 && overview.out.contains("not undone: /etc/fstab"),
        "{}",
        overview.all()
    );
    site.client("cfagent --dismiss; cfagent -q -K");
    site.ok("cfshow --fleet --exit-status");
}

#[test]
fn subgroup_wins_and_other_ties_stop_the_push() {
    let Some(site) = new_site(STRICT) else { return };
    site.push(
        "rules 'classes: zone = ( web ) area = ( zone ) other = ( client1 )'; put master_files/all/srv/value.cftemplate '{{role}}'
        for group in web zone area; do put master_files/$group/srv/file $group; put values/$group.toml \"role = '$group'\"; done
        put values/all.toml 'role = 0'",
    );
    assert_eq!(site.client("cat /srv/file /srv/value"), "web\nweb\n");
    let explained = site.ok("cfrun --check . --explain /srv/file client1");
    assert!(
        explained.starts_with("master_files/web/srv/file") && explained.contains("over master_files/zone"),
        "{explained}"
    );
    assert_ne!(site.master("put master_files/other/srv/file other; cfrun").code, 0);

    // Only the host knows these two classes.
    site.master("rm -r master_files/other; for class in linux debian 64_bit; do put master_files/$class/srv/system $class; done; cfrun");
    assert_eq!(site.files(), "file value");
    site.push("rm -r master_files/64_bit");
    assert_eq!(site.client("cat /srv/system"), "debian\n");
}

#[test]
fn listed_name_outlasts_host_name_and_host_table() {
    let Some(site) = new_site(STRICT) else { return };
    site.push("put master_files/all/srv/name.cftemplate general; put master_files/web/srv/name.cftemplate '{{host}}'");
    site.client(
        "hostname dhcp-7; echo 127.0.0.1 localhost >/etc/hosts; sed -i 's/^hosts:.*/hosts: files/' /etc/nsswitch.conf",
    );
    assert_eq!(site.client("cfagent -q -K --exit-status; cat /srv/name"), "client1\n");

    site.push(
        "echo 10.78.1.2 shop.lab.example.com shop >>/etc/hosts; csync_wizard --rename client1 shop
        put master_files/www/srv/alias text; sed -i s/aliases=/aliases=www,/ inputs/cfrun.hosts",
    );
    assert_eq!(site.client("cat /srv/name /srv/alias"), "shop\ntext\n");
    assert!(!site.ok("cfrun --check .").contains("no host"));
    site.ok("cfshow --hosts | grep '^shop.* web  *client1.*www'");
    site.push("sed -i 's/ # aliases=.*//' inputs/cfrun.hosts; echo '# dsau: allow golden-directory in master_files/www' >>inputs/cf.groups");
    assert_eq!(site.client("cat /srv/*"), "general\n");
}

#[test]
fn host_that_goes_by_another_name_is_named_elsewhere() {
    let Some(site) = new_site(STAGED) else { return };
    site.client("hostname dhcp-7");
    assert!(site.push("").contains("calls itself dhcp-7"));
    assert!(site.ok("cfshow --fleet").contains("calls itself dhcp-7"));
}

#[test]
fn push_names_a_stale_address() {
    let Some(site) = new_site("--enable staging --enable roaming") else {
        return;
    };
    assert!(!site.push("").contains("has moved"));
    site.client("ip addr del 10.78.1.2/16 dev eth0; ip addr add 10.78.1.22/16 dev eth0; cfagent -q -K");
    assert!(
        site.push("")
            .contains("has moved to 10.78.1.22, but its name still resolves to 10.78.1.2,")
    );
    assert!(
        !site
            .push("echo 10.78.1.22 client1.lab.example.com client1 >>/etc/hosts")
            .contains("has moved")
    );
}

#[test]
fn rollback_reloads_for_a_file_that_needs_no_restart() {
    let Some(site) = site_with_systemd() else { return };
    site.push(
        "put master_files/web/etc/systemd/system/own.service $'[Service]\\nExecStart=/bin/sleep 7777\\nExecReload=/bin/cp /srv/soft /run/loaded'
        put master_files/web/srv/soft one; put master_files/web/srv/hard one
        rules 'services: web:: own watch=/srv/hard onchange=restart settle=0 own watch=/srv/soft onchange=reload settle=0'",
    );
    let process = || site.client("pgrep -fx '/bin/sleep 7777'");
    let first = process();
    site.push("put master_files/web/srv/soft two");
    site.ok("cfrun --rollback --exit-status");
    assert_eq!((process(), site.client("cat /run/loaded")), (first, "one\n".into()));
    site.push("put master_files/web/srv/hard two");
    let second = process();
    site.ok("cfrun --rollback --exit-status");
    assert_ne!(process(), second);
}

#[test]
fn clone_and_unlisted_host_get_nothing() {
    let Some(site) = new_site(STRICT) else { return };
    let refused = "cfagent -q -K --exit-status && exit 1; grep old /srv/file";
    site.push("put master_files/all/srv/file old");
    site.client("cp /etc/machine-id /root; printf '%032d\\n' 1 >/etc/machine-id");
    site.master("put master_files/all/srv/file new; cfrun");
    site.client(refused);
    site.ok("csync_wizard client1; put master_files/all/srv/file old; cfrun --exit-status");

    site.push("sed -i 's/^client1.*/master/' inputs/cfrun.hosts; put master_files/all/srv/file new");
    site.client(refused);
}

#[test]
fn push_asks_before_it_takes_the_recorded_login() {
    let Some(site) = new_site(STRICT) else { return };
    site.push("put master_files/web/etc/sudoers.d/ops 'ops ALL=(ALL) ALL'; sed -i '/^client1/s/$/ # ssh user ops/' inputs/cfrun.hosts");
    assert_ne!(site.master("web nobody; cfrun").code, 0);
    site.client("test -e /etc/sudoers.d/ops");
    site.push("");
    site.client("test ! -e /etc/sudoers.d/ops");
}

#[test]
fn removal_revokes_first_and_cleans_when_repeated() {
    let Some(site) = new_site(STRICT) else { return };
    site.push("secret values/web/password the-password");
    site.client("mv /root/.ssh/authorized_keys /root");
    assert!(
        site.ok("cexec --mux-exit || :; csync_wizard --remove client1")
            .contains("rotate them:\n  values/web/password.age")
    );
    site.client(
        "cfagent -q -K --exit-status && exit 1; mv /root/authorized_keys /root/.ssh; /sbin/init.d/cfservd status",
    );
    site.ok("csync_wizard --remove client1; ! csync_wizard --remove client1");
    site.client("! /sbin/init.d/cfservd status");
}

#[test]
fn wizard_follows_routes_and_ssh_config() {
    let Some(lab) = Lab::trusted(2) else { return };
    lab.ok("client1", "ip route add unreachable 192.0.2.0/24");
    lab.ok(
        "master",
        "printf '127.0.0.1 localhost\\n127.0.1.1 master.lab.example.com master\\n' >/etc/hosts
        ip -4 addr flush eth0; ip addr add 192.0.2.15/24 dev eth0; ip addr add 10.78.1.1/16 dev eth0
        cd /root/.ssh; mv id_ed25519 site; printf 'Host client1\\n IdentityFile ~/.ssh/site\\n' >config; cexec --mux-exit; :",
    );
    let site = site_on(lab, STAGED);
    site.push("put master_files/all/srv/peers.cftemplate '{{#each members.all}}{{address}} {{/each}}'");
    assert_eq!(site.client("cat /srv/peers"), "10.78.1.2 10.78.1.1 \n");
    site.ok("cexec --mux-exit || :; csync_wizard --check");
}
