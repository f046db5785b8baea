//! The questions, in the order and words of HP's wizard where they still apply.

use dsau_base::hosts::{Host, ListError};
use dsau_fanout::ssh::known_hosts::PublicKey;
use dsau_setup::dialog::{Question, yes};

use super::{Server, SetupError, Storage, Wizard, host, is_plain, valid_directory};
use crate::settings::Settings;

const INTRODUCTION: &str = "This wizard sets up log consolidation: one server fetches the journals, text logs and package logs of \
    your hosts over ssh, and clog(1) searches them. Answer ? for help on a question.\n";

const fn question(prompt: &'static str, default: &'static str, help: &'static str) -> Question {
    Question { prompt, default, help }
}

const CONFIGURE: Question = question(
    "Do you want to configure log consolidation? (y/n) [y]:",
    "y",
    "Answer n to quit without changes.",
);
const PACKAGE: Question = question(
    "Should the server be highly available, as the package \"clog\"? (y/n) [y]:",
    "y",
    "The package needs a file system on storage that all members can access.",
);
const VOLUME_GROUP: Question = question(
    "Enter the Volume group [none]:",
    "none",
    "The LVM volume group of the file system, drbd:NAME for a DRBD resource, or none for a plain disk.",
);
const DEVICE: Question = question(
    "Enter the Logical Volume []:",
    "",
    "The full path of the logical volume or disk. It must contain an empty file system.",
);
const FS_TYPE: Question = question("Enter the Filesystem Type [ext4]:", "ext4", "For example ext4 or xfs.");
const OWN_LOGS: Question = question(
    "Would you like to consolidate this system's syslogs? (y/n) [y]:",
    "y",
    "The server then collects its own journal too, including messages from syslog devices.",
);
const HOSTS: Question = question(
    "Enter the hosts to collect logs from []:",
    "",
    "A host list such as web[1-8],db1, or @cfrun for the clients of csync. Root must be able to log in to them over ssh; see \
     csshsetup(1). 'clog_wizard --add' adds hosts later.",
);
const CONSOLIDATOR: Question = question(
    "Enter the hostname or IP address of the consolidator? []:",
    "",
    "The log server, which must already be configured. For a cluster, the node that runs the package clog.",
);
const SERVER_KEY: Question = question(
    "Enter the consolidator's public key []:",
    "",
    "The line in /clog/.clog/key.pub on the log server.",
);

impl Wizard<'_> {
    /// Asks what to set up, and does it. `expand` reads a host list.
    pub fn interview(&mut self, expand: &dyn Fn(&str) -> Result<Vec<Host>, ListError>) -> Result<(), SetupError> {
        let settings = Settings::load(self.paths)?;
        self.dialog.say(INTRODUCTION)?;
        if !self.confirm(&CONFIGURE)? {
            return Ok(());
        }

        let own = host::own_name();
        self.dialog.say(&format!(
            "\nYou can configure this system {own} as either a:\n- Consolidation server\n- Client that forwards logs to a remote \
             consolidation server\n"
        ))?;

        let prompt = format!("Do you want to configure {own} as a Consolidation Server? (y/n) [y]:");
        let help = "Answer n to let another server collect this system's logs.";
        if !self.confirm(&question(prompt.leak(), "y", help))? {
            return self.interview_client(&own);
        }

        let default = settings.dir.to_string_lossy().into_owned();
        let prompt =
            format!("Enter the fully qualified directory where the consolidated logs should be stored [{default}]:");
        let help = "An empty directory, preferably on its own file system.";
        let dir = self.ask_until(&question(prompt.leak(), default.leak(), help), valid_directory)?;
        let mut server = Server {
            dir: Some(dir),
            ..Server::default()
        };

        let is_package = self.has_package()?;
        // The package is offered only on a member of a cluster that is no log server yet.
        let may_become_package = !is_package && !settings.server && !self.members()?.is_empty();
        if may_become_package && self.confirm(&PACKAGE)? {
            let word = |answer: &str| {
                if is_plain(answer) {
                    Ok(answer.to_string())
                } else {
                    Err("Use only letters, digits and /._-:")
                }
            };
            let volume_group = self.ask_until(&VOLUME_GROUP, word)?;
            server.storage = Some(Storage {
                volume_group: (volume_group != "none").then_some(volume_group),
                device: self.ask_until(&DEVICE, word)?,
                fs_type: self.ask_until(&FS_TYPE, word)?,
            });
        } else if !is_package {
            server.own_logs = self.confirm(&OWN_LOGS)?;
        }

        server.hosts = self.ask_until(
            &HOSTS,
            |list| if list.is_empty() { Ok(Vec::new()) } else { expand(list) },
        )?;
        self.set_up(server)
    }

    /// Authorizes a server here, which needs no root login from the server.
    fn interview_client(&mut self, own: &str) -> Result<(), SetupError> {
        let server = self.ask_until(&CONSOLIDATOR, Host::parse)?;
        let output = self.on_hosts(std::slice::from_ref(&server), &["key"]).pop();
        let key = match output.map(|output| host::key_in(&output?)) {
            Some(Ok(key)) => key,
            failure => {
                if let Some(Err(error)) = failure {
                    self.say(&format!("Cannot fetch the key of {server}: {error}"))?;
                }
                self.ask_until(&SERVER_KEY, |key| {
                    PublicKey::parse(key).ok_or("Invalid ssh public key.")
                })?
            }
        };

        let _lock = self.begin()?;
        let output = self.authorize_here(&server, &key)?;
        let host = own.to_string();
        let host_key = host::key_in(&output).map_err(|source| SetupError::Host { host, source })?;
        self.say(&format!(
            "{server} may now read the logs of this system. To start collecting, run this on the server:"
        ))?;
        self.say(&format!("    clog_wizard --add {own} --host-key '{host_key}'"))
    }

    fn confirm(&mut self, question: &Question) -> Result<bool, SetupError> {
        self.ask_until(question, |answer| yes(answer).ok_or("Answer y or n."))
    }

    fn ask_until<T, E: std::fmt::Display>(
        &mut self,
        question: &Question,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<T, SetupError> {
        loop {
            match parse(&self.dialog.ask(question)?) {
                Ok(value) => return Ok(value),
                Err(error) => self.say(&error.to_string())?,
            }
        }
    }
}
