//! Sets up a complete site in one call: keys exchanged, policy files from the templates, cfservd running everywhere.
//! `manual.rs` tests the same by hand, `wizard.rs` with the wizard. [`LabSite`] is a small site that the wizard has set up.

use crate::lab::{DOMAIN, Lab, Ran};

/// The work directory on every host.
pub const WORK: &str = "/var/opt/dsau/cfengine";
/// The policy directory of the master.
pub const INPUTS: &str = "/var/opt/dsau/cfengine_master/inputs";
/// The golden files of the master.
pub const FILES: &str = "/var/opt/dsau/cfengine_master/master_files";

/// A master and its clients. `None` if no lab is possible.
pub fn up(clients: usize) -> Option<Lab> {
    let lab = Lab::up(clients + 1)?;
    let hosts: Vec<String> = (1..=clients).map(|i| format!("client{i}")).collect();
    master(&lab, &format!("*.{DOMAIN}"));
    for host in &hosts {
        client(&lab, host);
    }
    Some(lab)
}

/// Makes `master` the policy host for the domains in `list`.
pub fn master(lab: &Lab, list: &str) {
    lab.ok("master", "cfkey");
    let own = lab.address("master");
    lab.ok(
        "master",
        &format!(
            "set -e; cd {WORK}/ppkeys; cp localhost.pub root-{own}.pub; mkdir -p {INPUTS} {FILES}; cd {INPUTS}
             for t in /opt/dsau/share/cfengine/templates/*.template; do
                sed -e 's/<%POLICYHOST_NAME%>/master.{DOMAIN}/' -e 's/<%CFSERVD_DOMAIN_LIST%>/{list}/' \
                    -e 's/<%DEFAULT_CLIENT_DNS_DOMAIN%>/{DOMAIN}/' $t > $(basename $t .template)
             done
             cp update.conf cfservd.conf {WORK}/inputs/
             sed -i s/CSYNC_CONFIGURED=0/CSYNC_CONFIGURED=1/ /etc/rc.config.d/cfservd
             /sbin/init.d/cfservd start"
        ),
    );
}

/// Gives each of the two hosts the other's key.
pub fn exchange(lab: &Lab, host: &str) {
    let key = |host: &str| lab.read(host, &format!("{WORK}/ppkeys/localhost.pub"));
    let file = |of: &str| format!("{WORK}/ppkeys/root-{}.pub", lab.address(of));
    lab.write("master", &file(host), key(host));
    lab.write(host, &file("master"), key("master"));
    lab.write(host, &file(host), key(host));
}

pub fn client(lab: &Lab, host: &str) {
    lab.ok(host, "cfkey");
    exchange(lab, host);
    for name in ["update.conf", "cfservd.conf"] {
        lab.write(
            host,
            &format!("{WORK}/inputs/{name}"),
            lab.read("master", &format!("{INPUTS}/{name}")),
        );
    }
    lab.ok(
        host,
        "sed -i s/CSYNC_CONFIGURED=0/CSYNC_CONFIGURED=1/ /etc/rc.config.d/cfservd && /sbin/init.d/cfservd start",
    );
    lab.ok("master", &format!("echo {host}.{DOMAIN} >>{INPUTS}/cfrun.hosts"));
}

/// Adds actions to the master's cf.main.
pub fn actions(lab: &Lab, text: &str) {
    let main = lab.read("master", &format!("{INPUTS}/cf.main"));
    let main = main.split("\n## lab\n").next().unwrap_or_default();
    lab.write(
        "master",
        &format!("{INPUTS}/cf.main"),
        format!("{main}\n## lab\n{text}"),
    );
}

pub fn agent(lab: &Lab, host: &str) -> Ran {
    lab.sh(host, "cfagent --exit-status --no-lock --no-splay --inform")
}

/// An agent run that must succeed.
#[track_caller]
pub fn converge(lab: &Lab, host: &str) -> String {
    let ran = agent(lab, host);
    assert_eq!(ran.code, 0, "cfagent on {host}: {}", ran.all());
    ran.all()
}

/// The hosts `master` and `client1` of a lab, set up by the wizard.
pub struct LabSite {
    pub lab: Lab,
    /// Shell code that precedes each script on the master.
    prelude: &'static str,
}

impl LabSite {
    /// `options` are those of the wizard. The master must be able to log in to the client.
    pub fn new(lab: Lab, options: &str, prelude: &'static str) -> LabSite {
        lab.ok("master", &format!("csync_wizard {options} client1"));
        LabSite { lab, prelude }
    }

    /// Runs a script on the master, after the prelude.
    pub fn master(&self, line: &str) -> Ran {
        self.lab.sh("master", &format!("{}\n{line}", self.prelude))
    }

    /// As [`LabSite::master`], for a script that must succeed. Returns all its output.
    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        let ran = self.master(line);
        assert_eq!(ran.code, 0, "{line}\n{}", ran.all());
        ran.all()
    }

    /// Runs a script on the client, which must succeed.
    #[track_caller]
    pub fn client(&self, line: &str) -> String {
        self.lab.ok("client1", &format!("set -e; {line}"))
    }

    /// Runs the script `edit` on the master, and pushes.
    #[track_caller]
    pub fn push(&self, edit: &str) -> String {
        self.ok(&format!("{edit}\ncfrun --exit-status --allow-deletions"))
    }

    /// As [`LabSite::push`], after a preview that must succeed too.
    #[track_caller]
    pub fn preview_and_push(&self, edit: &str) -> String {
        self.push(&format!("{edit}\ncfrun --preview --exit-status"))
    }

    /// Asserts that the edit, or the push after it, fails with this text.
    #[track_caller]
    pub fn fails(&self, edit: &str, cause: &str) {
        let ran = self.master(&format!("{edit}\ncfrun --exit-status"));
        assert!(ran.code != 0 && ran.all().contains(cause), "{edit}\n{}", ran.all());
    }

    #[track_caller]
    pub fn roll_back(&self) -> String {
        self.lab.ok("master", "cfrun --rollback --exit-status 2>&1")
    }

    #[track_caller]
    pub fn assert_converged(&self) {
        assert_eq!(self.client("cfagent -qKI --exit-status 2>&1"), "");
    }

    /// The names in /srv on the client.
    #[track_caller]
    pub fn files(&self) -> String {
        self.client("ls /srv | xargs").trim().into()
    }
}
