//! What the command line asks of a run.

use std::path::PathBuf;

use bstr::{BStr, BString};

use crate::sources::is_local;

/// The options of a run that the agent needs; the others are handled by the tool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunOptions {
    /// `-f`: this policy instead of `cfagent.conf`; the update phase is left out.
    pub file: Option<BString>,
    /// `-n`: say what would be done.
    pub dry_run: bool,
    /// `--diff`: show changes of content as unified diffs.
    pub diff: bool,
    /// Diffs leave out the content of files that are not world-readable, as in a pushed run.
    pub hide_private: bool,
    /// `--exit-status`: end with 1 when a promise could not be kept.
    pub exit_status: bool,
    /// `-K`, `-A`: neither look at locks nor leave any.
    pub no_locks: bool,
    /// cfrun(8) started this run: what was done a short time ago is done again.
    pub pushed: bool,
    /// `-q`: no splay sleep.
    pub no_splay: bool,
    /// `-B`: only the update phase.
    pub update_only: bool,
    /// `-p`: read and check the policy only.
    pub parse_only: bool,
    /// `--health`: only check the services of the installed policy.
    pub checks_health: bool,
    /// Also keep the statements that are not rules, for `--lint` and `--explain`.
    pub keep_text: bool,
    /// `-D`
    pub define: Vec<BString>,
    /// `-N`
    pub negate: Vec<BString>,
    /// `--if-class`: do nothing but update the policy, unless one of these classes holds.
    pub if_class: Vec<BString>,
    /// `--withdraw`: the generations to revert before anything is fetched.
    pub withdraw: Vec<u64>,
    /// `--withdraw-to`: the generation that takes their place.
    pub withdraw_to: Option<u64>,
    /// `--keep-newer`: cfrun started this run, but not as a push, so a revision that is newer than the master's stays.
    pub keeps_newer: bool,
    /// `--migrate`: the path of a built release whose migration runs in any case.
    pub migrate: Option<PathBuf>,
    /// `-H`: no hard classes.
    pub no_hard_classes: bool,
    /// `-U`: the hard class begins with an underscore.
    pub underscore_classes: bool,
    /// `-x`: no `cf.preconf`.
    pub no_preconf: bool,
    /// `-j`: only these entries of the action sequence.
    pub just: Vec<BString>,
    /// `-o`: not these entries of the action sequence.
    pub avoid: Vec<BString>,
    /// `-Q`: print these variables and leave.
    pub query: Option<Vec<BString>>,
    /// `-a`: print the address of the administrator and leave.
    pub print_sysadm: bool,
    /// `-z`: print the schedule and leave.
    pub print_schedule: bool,
    /// `-b`: copy over the network even where the server is this machine.
    pub force_net_copy: bool,
    /// `-L`: remove dead links in sweeps.
    pub delete_stale_links: bool,
    /// `-E`: make links even where files are in the way.
    pub enforce_links: bool,
    /// `-M`: no modules.
    pub no_modules: bool,
    /// `-Z`: the digest of the method call that this run executes.
    pub method: Option<BString>,
    /// The command line that starts this program again, for methods; empty if that is not possible.
    pub program: Vec<BString>,
    /// `-u`: `CFALLCLASSES` in the environment of commands.
    pub use_env: bool,
    /// `-Y`: refuse policy files that others may write.
    pub secure_input: bool,
    /// Words of the action sequence that are switched off (`-s`, `-e`, `-t`, `-c`, `-k`, `-X`, `-i`, `-m`, `-C`, `-P`).
    pub off: Vec<&'static str>,
}

impl RunOptions {
    /// Whether `-j` or `-o` excludes an action that needs no entry in the action sequence.
    pub(crate) fn excludes(&self, action: &str) -> bool {
        let is_listed = |list: &[BString]| list.iter().any(|word| word == action);
        (!self.just.is_empty() && !is_listed(&self.just)) || is_listed(&self.avoid)
    }

    /// Whether the run takes the usual policy, and leaves none of it out.
    pub(crate) fn is_whole(&self) -> bool {
        self.just.is_empty() && self.avoid.is_empty() && self.off.is_empty() && !self.is_named()
    }

    /// Whether copies from this server read files of this machine, without a connection.
    pub fn copies_locally(&self, server: &BStr) -> bool {
        is_local(server) && !self.force_net_copy
    }

    /// Whether `-f` or a method call names the policy to run, in place of the usual policy of this machine.
    pub fn is_named(&self) -> bool {
        self.file.is_some() || self.method.is_some()
    }

    /// Whether the run applies the revision of this host. A method, or a policy that somebody runs by hand, does not.
    pub fn applies_revision(&self) -> bool {
        (self.pushed && self.method.is_none()) || !self.is_named()
    }

    /// Whether the locks of promises count in this run.
    pub fn uses_locks(&self) -> bool {
        !(self.no_locks || self.dry_run || self.looks_only())
    }

    /// Whether the policy is only read: nothing of it is carried out.
    pub fn looks_only(&self) -> bool {
        self.parse_only || self.checks_health || self.print_sysadm || self.print_schedule || self.query.is_some()
    }
}
