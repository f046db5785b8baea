//! Screens and progress lines.
//!
//! They quote the manual of HP's csync_wizard. `share/doc/deviations.md`, "Screens of the wizard", lists the differences and
//! the texts that are our own. A comment such as "Choice 2" says where a text is shown; the choices are those of [`MENU`].

pub fn querying(host: &str) -> String {
    format!("Querying the system {host} for current status, one moment...")
}

pub const INTRODUCTION: &str = "\
This Configuration Synchronization Wizard (csync_wizard) helps you set up the Configuration Engine (cfengine) environment. \
Cfengine is a powerful tool for performing policy-based management for groups of systems and cluster environments.\n\n\
csync_wizard is a client/server based utility. With csync_wizard, the user can configure a standalone system or Serviceguard \
cluster as the cfengine \"master\". The master contains the configuration description and configuration files that will be \
used by all the clients. Clients copy the configuration description from the master and apply it to themselves. The \
configuration description supports a rich set of management actions such as copying configuration files from the master to \
the client, performing edits to files, checking file ownerships, permissions, and checksums, executing shell commands, \
checking for processes, etc. For a detailed description of the cfengine management actions, please refer to the cfengine man \
page.\n\n\
The csync wizard helps you set up this system as a cfengine master, add or remove cfengine-managed clients, and perform the \
required security setup.";

pub const MENU: &str = concat!(
    "Configuration Synchronization Wizard Menu\n",
    "=========================================\n",
    "\n",
    "  (1) Set up a cfengine master server\n",
    "  (2) Add a client\n",
    "  (3) Remove a client\n",
    "  (4) Manage keys for cfengine clients\n",
    "  (5) Display current configuration\n",
    "  (9) Exit\n",
);

pub fn configured_on(host: &str) -> String {
    format!("The cfengine master server is being configured on: {host}")
}

/// Before the question about clients.
pub const CLIENTS: &str = "You can optionally specify additional remote clients to manage at this time. If you are running in an HA \
environment, you do not need to specify the cluster members.\n";

pub const WARNING: &str = "\
******* WARNING!!!! ********\n\
To protect against possible corruption of sensitive configuration files, control-c has been disabled for the remainder of \
this configuration.";

pub const STARTING: &str = "Configuration of the cfengine master server is starting.";

pub fn saved_at(dir: &str) -> String {
    format!("Configuration files have been saved at {dir}")
}

pub const KEYS_MADE: &str = "cfengine keys are being created...";

pub const KEYS_SENT: &str = "cfengine keys have been created, now distributing....";

pub const HOSTS: &str = "Verifying that the master has an entry in the /etc/hosts file on each client...";

pub const RUNNING: &str =
    "Starting cfengine on the master server and any managed clients. This may take a few minutes....";

/// The end of choice 1, part 1. `enabled`: the examples of the template that are on.
pub fn completed(main: &str, manuals: &str, enabled: &[String]) -> String {
    let disabled = match enabled {
        [] => "All the actions in the template are disabled by default (commented out).".to_string(),
        names => format!(
            "The following actions in the template are enabled: {}. All others are disabled (commented out).",
            names.join(", ")
        ),
    };
    format!(
        "The Configuration Synchronization Wizard has completed the configuration of cfengine:\n\n\
         - The master configuration description template is here:\n  <{main}>\n\n\
         This default template has examples of typical configuration synchronization actions performed in a cluster. For \
         example, synchronizing critical files such as /etc/hosts, package scripts, etc.\n\n\
         {disabled} Uncomment the lines corresponding to the \
         desired synchronization actions for the cluster. See the cfengine reference documentation for a description of \
         additional cfengine features: {manuals}/"
    )
}

/// The end of choice 1, part 2.
pub fn environment(master: &str, cluster: bool, clients: &[String]) -> String {
    let which = if cluster { "Master" } else { "Managed" };
    let mut text = format!(
        "The cfengine environment consists of:\n\nMaster server (policy host):\n    {master}\n\n{which} clients:\n"
    );
    for client in clients {
        text.push_str(&format!("    {client}\n"));
    }
    text
}

/// After [`environment`], for the other hosts in cfrun.hosts.
pub fn not_configured(count: usize) -> String {
    let others = match count {
        1 => "1 other client, which remains".to_string(),
        _ => format!("{count} other clients, which remain"),
    };
    format!("This run has not configured {others} in cfrun.hosts. 'csync_wizard --check' shows the state of each.\n")
}

/// After the run for the clients of an earlier package has failed.
pub const INHERITED_REMAIN: &str =
    "The master is set up, but its earlier clients may not reach it until 'csync_wizard --retry' has configured them.";

/// The end of choice 1, part 3.
pub fn answers(file: &str, wizard: &str) -> String {
    format!(
        "A file containing the answers for this run of the Configuration Synchronization Wizard is stored here...\n\n\
         {file}\n\n\
         This configuration can be reestablished by issuing the following command:\n\n\
         {wizard} \\\n  -f {file}"
    )
}

/// The last words of choice 1.
pub const NEXT: &str = "\
Nothing runs automatically yet. To apply the configuration on all clients now:\n\n\
\x20   cfrun\n\n\
To have each client do it every five minutes from then on:\n\n\
\x20   csync_wizard --enable schedule && cfrun";

/// The line of `--quick` for a host.
pub fn host_ready(name: &str, role: &str) -> String {
    format!("{name}: set up as {role}")
}

/// The last words of `--quick`.
pub fn next_step(tree: &std::path::Path) -> String {
    format!(
        "Next: put files below {tree}/master_files/all,\n\
         or rules into {tree}/inputs/cf.main, and run 'cfrun'.",
        tree = tree.display()
    )
}

pub const NEXT_FROM_CHECKOUT: &str = "Next: run 'cfrun --from .' in your checkout.";

/// Choice 2.
pub const ADD: &str = "This option will configure additional clients to the cfengine domain.";

pub fn added(name: &str) -> String {
    format!("The client {name} has been added to the cfengine domain")
}

/// Choice 3.
pub const REMOVE: &str = "This option will remove a client from the cfengine domain.";

pub fn removed(name: &str) -> String {
    format!("The client {name} has been removed from the cfengine domain")
}

/// Choice 4.
pub const KEYS: &str = "This option will create new cfengine keys on the master server and on all managed clients, and distribute \
them. Every managed client must be reachable; otherwise nothing is changed.";

/// A warning: cfexecd may start cfagent while the configuration changes.
pub fn scheduler(init: &std::path::Path) -> String {
    format!(
        "cfexecd is running on this system. It may start cfagent while the configuration is being changed: \
         stop it temporarily with '{} stop'.\n",
        init.join("cfexecd").display()
    )
}

/// After an interrupted run.
pub fn interrupted(doing: &str, elsewhere: Option<&str>) -> String {
    let place = elsewhere.map_or_default(|node| format!(" on {node}"));
    format!("\nThe last run of this wizard{place} was interrupted while it {doing}.")
}

/// After an interrupted run was rolled back.
pub const TAKEN_BACK: &str = "Its changes have been rolled back.";

/// After an interrupted run without a journal was rolled back.
pub const FILES_TAKEN_BACK: &str = "\nThe last run of this wizard was interrupted. Its changes to the configuration files of this \
                                    system have been rolled back.";

/// After a run that was interrupted while systems switched to new keys.
pub const KEYS_GO_ON: &str =
    "\nThe last run of this wizard was interrupted while it was switching to new keys. Completing the switch now.";

/// After a change of keys in which clients were lost.
pub const KEYS_RETRY: &str = "'csync_wizard --retry' installs the new keys once they are reachable again.";

/// After a run in which clients failed.
pub fn remaining(done: usize, all: usize) -> String {
    let them = if all - done == 1 { "the other one" } else { "the others" };
    format!(
        "{done} of {all} clients are configured. 'csync_wizard --retry' configures {them} once the problem is fixed."
    )
}

/// After a run with names that could not be resolved.
pub const MISSPELLED: &str = "If a name is misspelled, remove it with menu option 3.";

pub fn not_retried(name: &str) -> String {
    format!("{name} was never configured and has been removed from the retry list.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsau_setup::dialog::{WIDTH, fold};

    #[test]
    fn screens_fold_at_80_columns() {
        for text in [INTRODUCTION, CLIENTS, WARNING, RUNNING, KEYS] {
            let folded = fold(text);
            assert!(folded.lines().all(|line| line.chars().count() <= WIDTH), "{folded}");
            assert_eq!(
                folded.split_whitespace().collect::<Vec<_>>(),
                text.split_whitespace().collect::<Vec<_>>()
            );
        }
    }

    #[test]
    fn short_lines_and_long_words_are_kept() {
        assert_eq!(fold(MENU), MENU);
        let long = format!("a {} b", "x".repeat(100));
        assert_eq!(fold(&long), format!("a\n{}\nb", "x".repeat(100)));
    }
}
