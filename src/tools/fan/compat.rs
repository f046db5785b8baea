//! How a tool behaves when it is called by the name of another one, such as `pdsh`.

use std::path::PathBuf;

use super::exit_status::StatusRule;
use super::output::{ErrorOutput, Headers};
use super::targets::GroupsOf;

#[derive(Clone, Debug)]
pub struct CompatProfile {
    /// The program name in messages.
    pub prog: &'static str,
    pub status_rule: StatusRule,
    pub headers: Headers,
    /// Hosts are served in the order of [`dsau_base::hosts::in_fold_order`], not as they were named.
    pub sorted_hosts: bool,
    /// Output that is written to the files of `--outdir` and `--errdir` is also shown.
    pub shows_saved: bool,
    /// `ccollate` reads lines of the form `PREFIX: TEXT`. With this flag the prefix is a node set, which is ClusterShell's word for a list
    /// of hosts: it may contain blanks, and stand for several hosts.
    pub node_sets: bool,
    /// `ccollate` takes each prefix as one name, even if it looks like a list, such as `n[1-3]`.
    pub plain_names: bool,
    /// If two gathered outputs come from the same number of hosts, the names of their hosts decide the order, compared as text.
    pub by_name: bool,
    pub groups: GroupsOf,
    /// The program to use instead of ssh.
    pub ssh_program: Option<PathBuf>,
    /// Where standard error of hosts goes in gathered and ordered output.
    pub errors: ErrorOutput,
    /// Gathered output is compared line by line; each line is prefixed with all hosts that have it.
    pub by_line: bool,
}

impl CompatProfile {
    /// The profile of a tool under its own name.
    pub fn own(prog: &'static str) -> Self {
        CompatProfile {
            prog,
            status_rule: StatusRule::HostState,
            headers: Headers::default(),
            sorted_hosts: false,
            shows_saved: false,
            node_sets: false,
            plain_names: false,
            by_name: false,
            groups: GroupsOf::Dsau,
            ssh_program: None,
            errors: ErrorOutput::Apart,
            by_line: false,
        }
    }
}
