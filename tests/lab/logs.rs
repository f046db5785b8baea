//! Log consolidation on machines with systemd. `tests/scenarios/logs-faults` has the faults at full size, and the cluster package.

use support::lab::Lab;

#[test]
fn logs_are_collected_from_setup_to_removal() {
    testkit::needs!("rsyslogd");
    let Some(lab) = Lab::of(&["log:systemd", "web:systemd"]) else {
        return;
    };
    let root_key = lab.ok(
        "log",
        "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub",
    );
    lab.write("web", "/root/.ssh/authorized_keys", &root_key);
    let host_key = lab.read("web", "/etc/ssh/ssh_host_ed25519_key.pub");
    lab.write("log", "/root/.ssh/known_hosts", format!("web {host_key}"));
    lab.ok("web", "echo Storage=volatile >>/etc/systemd/journald.conf; systemctl restart systemd-journald; rm -r /var/log/journal");
    lab.ok("web", "mkdir /var/log/app; echo old >/var/log/app/app.log");

    crate::install::cloud_image(&lab, "web", "NOPASSWD:");

    // Later commands remember the user.
    let setup = lab.sh("log", "printf '\\n\\n\\n\\nadmin@web,absent\\n' | clog_wizard");
    assert!(
        setup.code == 1 && setup.err.contains("absent: cannot resolve"),
        "{}",
        setup.all()
    );
    lab.ok(
        "log",
        "clog_wizard --add web --text-log '/var/log/a?p/*.log' --from-end",
    );
    lab.wait("log", "clog --check && [ \"$(ps -o user= -C clogd)\" = clogd ]");
    assert_ne!(lab.sh("log", "runuser -u nobody -- clog").code, 0);
    lab.ok("log", "setpriv --reuid nobody --regid adm --clear-groups clog --check");

    key_only_reads_the_journal(&lab);
    lines_survive_a_power_cut(&lab);
    rsyslog_receives_and_forwards(&lab);
    second_name_and_wrong_key(&lab, &root_key);
    host_refuses_ed25519(&lab);

    lab.ok("log", "clog_wizard --remove web && clog -w web -g before");
    lab.ok(
        "web",
        "[ ! -e ~clog/.ssh/authorized_keys ] && ! systemctl -q is-active clog_tail",
    );
    lab.ok("web", "cp /root/sshd_config /etc/ssh; systemctl restart ssh");
    client_authorizes_the_server(&lab);
    lab.ok(
        "log",
        "clog_wizard --remove web; clog_wizard --disable && ! systemctl -q is-active clogd",
    );
    lab.ok("log", "! systemctl -q is-enabled clogd && clog -w web -g before");
    server_refuses_ed25519(&lab, &root_key);
    collector_follows_the_site(&lab);
}

/// The switch takes over the existing collector.
fn collector_follows_the_site(lab: &Lab) {
    lab.ok("log", "csync_wizard --quick --enable clog web");
    lab.ok("web", "echo line >/var/log/shop.log");
    lab.ok(
        "log",
        "cd /var/opt/dsau/cfengine_master; echo 'classes: any:: shop = ( web )' >>inputs/cf.main
         echo 'CLOG_ADDITIONAL_LOG_DIRS[0]=/var/log/shop.log' | install -D -m 644 /dev/stdin master_files/shop/etc/dsau/clog.d/shop.conf
         cfrun --exit-status",
    );
    lab.wait(
        "log",
        "setpriv --reuid nobody --regid adm --clear-groups clog -w @shop -t shop -g line",
    );
    lab.ok(
        "log",
        "clog_wizard --remove web && clog_wizard --add web && csync_wizard --remove web",
    );
    let key = lab.ok("log", "cut -d ' ' -f 2 /clog/.clog/key.pub");
    assert!(!lab.sh("web", "cat ~clog/.ssh/authorized_keys").out.contains(key.trim()));
    lab.ok("log", "csync_wizard web && csync_wizard --rename web www");
    assert_eq!(
        lab.ok("log", "ls /clog; clog -w web -t shop -o cat"),
        "log\nwww\nline\n"
    );
}

fn second_name_and_wrong_key(lab: &Lab, wrong_key: &str) {
    let (address, key) = (lab.address("web"), lab.read("web", "/etc/ssh/ssh_host_ed25519_key.pub"));
    lab.ok(
        "log",
        &format!("echo '{address} {}' >>/root/.ssh/known_hosts", key.trim()),
    );
    lab.ok(
        "log",
        &format!("clog_wizard --add admin@{address} && clog -w {address} -g before"),
    );
    assert_eq!(lab.ok("log", "ls /clog"), "log\nweb\n");
    let ran = lab.sh(
        "log",
        &format!("clog_wizard --add web --host-key '{}'", wrong_key.trim()),
    );
    assert_eq!(ran.code, 1, "{}", ran.all());
}

/// As in FIPS mode. The key file that sshd no longer offers stays, and so does the server's first key.
fn host_refuses_ed25519(lab: &Lab) {
    let first_key = lab.read("log", "/clog/.clog/key.pub");
    let host_key = lab.ok(
        "web",
        "cd /etc/ssh; cp sshd_config /root; rm -f ssh_host_ecdsa_key*; ssh-keygen -q -t ecdsa -N '' -f ssh_host_ecdsa_key
         printf 'HostKeyAlgorithms -ssh-ed25519*\\nMatch User clog\\nPubkeyAcceptedAlgorithms -ssh-ed25519*\\n' >>sshd_config
         systemctl restart ssh; cat ssh_host_ecdsa_key.pub",
    );
    lab.ok(
        "log",
        &format!("echo 'web {}' >>/root/.ssh/known_hosts", host_key.trim()),
    );
    // Newer versions of OpenSSH print the keywords in mixed case.
    let sshd = "#!/bin/sh\n[ \"$1\" = -T ] || exec \"$0.real\" \"$@\"\n\"$0.real\" \"$@\" | sed 's/^./\\u&/'\n";
    lab.write("web", "/root/sshd", sshd);
    lab.ok("web", "mv /usr/sbin/sshd{,.real} && install /root/sshd /usr/sbin");
    lab.ok("log", "clog_wizard --add web && systemctl restart clogd");
    lab.ok("web", "mv /usr/sbin/sshd{.real,}");
    lab.ok("web", "logger -t fips host");
    lab.wait("log", "clog -t fips -g host");
    assert_eq!(lab.read("log", "/clog/.clog/key.pub"), first_key);
}

fn server_refuses_ed25519(lab: &Lab, root_key: &str) {
    lab.write("web", "/root/.ssh/authorized_keys", root_key);
    let keygen = "#!/bin/sh\ncase $* in *ed25519*) exit 255 ;; esac\nexec /usr/bin/ssh-keygen \"$@\"\n";
    lab.write("log", "/usr/local/bin/ssh-keygen", keygen);
    lab.ok(
        "log",
        "chmod +x /usr/local/bin/ssh-keygen; rm -r /clog; clog_wizard -w root@web",
    );
    lab.ok(
        "log",
        "grep ^ecdsa /clog/.clog/key.pub && grep '^web ecdsa' /clog/.clog/hosts",
    );
}

fn key_only_reads_the_journal(lab: &Lab) {
    let ssh = "install -m 600 /clog/.clog/key /root/key; ssh -i /root/key -o IdentitiesOnly=yes -l clog";
    for command in ["id", "'s=1; id'", ""] {
        let ran = lab.sh("log", &format!("{ssh} web {command}"));
        assert!(
            ran.code == 2 && ran.err.contains("can only read the journal"),
            "{}",
            ran.all()
        );
    }
    assert!(
        lab.sh("log", &format!("{ssh} -W localhost:22 web"))
            .err
            .contains("prohibited")
    );
    assert_ne!(lab.sh("log", "runuser -u clogd -- touch /clog/.clog/hosts").code, 0);
}

fn lines_survive_a_power_cut(lab: &Lab) {
    lab.ok("web", "logger -t test before; seq 1 3 >>/var/log/app/app.log");
    lab.wait("log", "clog -t app -g 3");
    lab.ok("log", "/sbin/init.d/clog stop");
    lab.ok("web", "logger -t test unseen; journalctl --sync; cd /var/log/app; echo 4 >>app.log; mv app.log app.log.1; echo 5 >app.log");
    lab.kill("web");
    lab.boot("web");
    lab.ok(
        "web",
        "logger -t test after; mkdir -p /var/adm/cmcluster/log; echo started >/var/adm/cmcluster/log/db.log",
    );
    lab.ok("log", "/sbin/init.d/clog start");
    lab.wait(
        "log",
        "clog -t test -g after && clog -t app -g 5 && clog --package db -g started",
    );
    assert_eq!(lab.ok("log", "clog -t test -o cat"), "before\nunseen\nafter\n");
    assert_eq!(lab.ok("log", "clog -t app -o cat"), "1\n2\n3\n4\n5\n");
    assert!(!lab.sh("log", "clog --check").out.contains("missing"));
    assert_eq!(lab.ok("web", "journalctl -q -t app"), "");
    lab.ok(
        "web",
        "systemd-run -q -p LogNamespace=shop sh -c 'echo in a namespace; exec sleep 600'",
    );
    lab.wait("log", "clog -g '^in a namespace'");
}

/// Runs the two configurations of the guide. The server sends itself a message from an address without a name.
fn rsyslog_receives_and_forwards(lab: &Lab) {
    let store = "module(load=\"imtcp\") input(type=\"imtcp\" port=\"514\")\n\
        template(name=\"t\" type=\"string\" string=\"%hostname% %pri-text% %structured-data% %app-name% %msg%\\n\")\n\
        action(type=\"omfile\" file=\"/var/log/store\" template=\"t\")\n";
    lab.write("web", "/etc/rsyslog.conf", store);
    lab.ok("web", "systemctl enable --now rsyslog");
    lab.ok("log", "cp /opt/dsau/share/doc/logging/*.conf /etc/rsyslog.d; sed -i s/logstore.example.com/web/ /etc/rsyslog.d/forward.conf");
    lab.ok(
        "log",
        "sed -i 's|^#\\(.*\\)RELAY/DEVICE|\\1log/10.77.0.9|' /etc/rsyslog.d/forward.conf",
    );
    lab.ok(
        "log",
        "ip addr add 10.77.0.9/32 dev lo; mkdir /var/spool/rsyslog; systemctl enable --now rsyslog",
    );
    lab.wait("log", "logger -n 10.77.0.9 --rfc3164 -p local0.err -t link port 7 is down; clog -w 10.77.0.9 -p err -t link -g '^port 7'");
    lab.wait(
        "web",
        "grep -x '10.77.0.9 local0.err .*rsyslog.service.* link port 7 is down' /var/log/store && grep -x 'web user.notice .* test unseen' /var/log/store",
    );
    lab.ok("log", "systemctl stop rsyslog");
}

fn client_authorizes_the_server(lab: &Lab) {
    let key = lab.read("log", "/clog/.clog/key.pub");
    let dialog = lab.ok("web", &format!("printf 'y\\nn\\nlog\\n{key}' | clog_wizard"));
    lab.ok("web", "rm ~admin/.ssh/authorized_keys; logger -t test again");
    lab.ok("log", &format!("{} --relay", dialog.lines().last().unwrap()));
    lab.wait("log", "clog -t test -g again");
    assert_eq!(
        lab.ok("log", "clog -w web -t test -o cat"),
        "before\nunseen\nafter\nagain\n"
    );
}
