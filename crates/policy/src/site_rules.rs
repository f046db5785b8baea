//! The behaviours that `StrictSite` selects, as cfagent.conf(5) lists them under "Strict sites".
//!
//! Each behaviour has a field, and the code that implements a behaviour tests that field. [`SiteRules::is_strict`] is only for code that
//! deals with the setting as a whole, for example to turn it on.

/// How a site behaves. All fields are true on a strict site, and false by default. Each comment describes a strict site, and
/// "otherwise" any other site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SiteRules {
    // The policy
    /// All sections run, also those that no `actionsequence` names, and packages and accounts come before files.
    pub runs_in_stages: bool,
    /// A rule or function with an unknown name is not run, even if the name may be one of the shell or the environment.
    pub refuses_unknown_names: bool,
    /// A subgroup wins over its parent, and two classes that tie for a file are an error. Otherwise the alphabet decides.
    pub subgroups_win: bool,
    /// The directories of `roles` add rules, values and golden files.
    pub has_roles: bool,
    /// A golden file that ends in `.cfdownload` stands for what the master fetches.
    pub has_downloads: bool,
    /// A member of a group may have ranges, as `web[1-3]` has. Otherwise such a member names no host.
    pub expands_ranges: bool,
    /// A command needs no absolute path, and a colon in its arguments is text.
    pub has_shell_commands: bool,
    /// The check reports what other tools would read differently: cfcheck(7), "Habits".
    pub reports_habits: bool,
    /// A run says so if the file of an edit does not exist. Otherwise only a verbose run does.
    pub names_missing_files: bool,
    /// While a host runs its last valid policy, it renders no template, because it has the values of that policy.
    pub holds_templates: bool,

    // The hosts
    /// A host goes by the names that its master lists, and a host that a group names has its private files before it is added.
    pub names_from_master: bool,
    /// Files get their owners by name, and each host chooses the owner of a person's file.
    pub owners_by_name: bool,
    /// A file may be private on the master only because its directory is closed, so that a copy would expose it. Such a file is refused.
    /// Otherwise it is copied with a warning.
    pub refuses_exposed_files: bool,
    /// Files that no longer apply are removed with their backups, and their units stopped, unless a package owns them.
    pub removes_former: bool,
    /// A host is failing while it has a file that a rollback could not revert.
    pub fails_while_unreverted: bool,
    /// Services that share a changed file always revert their changes together.
    pub reverts_sharers_together: bool,

    // The master
    /// A machine that is not listed gets nothing. Otherwise it gets the public files.
    pub serves_only_listed: bool,
    /// A likely mistake stops a push, as does an avoidable conflict between the names of hosts. Otherwise they are warnings.
    pub refuses_likely_mistakes: bool,
    /// A push asks before a host loses a group, or the login of its master.
    pub confirms_losses: bool,
    /// A push asks before it repeats a change that was rolled back, or that of an interrupted rollout. Otherwise it warns.
    pub confirms_repeated_changes: bool,
    /// A rollout tries each change on one host first. Otherwise the whole first batch may get it.
    pub single_canary: bool,
    /// A host that a rollout has skipped does not get a change that no host has tested.
    pub withholds_untested: bool,
    /// After a refused push, a rollback only discards the edits. After a failed rollback, the next rollback completes the failed one.
    /// Otherwise a rollback goes back one more push in both cases.
    pub rollback_undoes_last_attempt: bool,
    /// A rollback of some hosts disregards the others, and the working tree keeps a change as long as any host has it.
    pub rollback_spares_others: bool,
    /// A rollback leaves a working tree under git alone.
    pub rollback_spares_git: bool,
    /// A new host waits for a push if the clients of its groups have different revisions.
    pub new_hosts_wait: bool,
}

impl SiteRules {
    pub const STRICT: SiteRules = SiteRules {
        runs_in_stages: true,
        refuses_unknown_names: true,
        subgroups_win: true,
        has_roles: true,
        has_downloads: true,
        expands_ranges: true,
        has_shell_commands: true,
        reports_habits: true,
        names_missing_files: true,
        holds_templates: true,
        names_from_master: true,
        owners_by_name: true,
        refuses_exposed_files: true,
        removes_former: true,
        fails_while_unreverted: true,
        reverts_sharers_together: true,
        serves_only_listed: true,
        refuses_likely_mistakes: true,
        confirms_losses: true,
        confirms_repeated_changes: true,
        single_canary: true,
        withholds_untested: true,
        rollback_undoes_last_attempt: true,
        rollback_spares_others: true,
        rollback_spares_git: true,
        new_hosts_wait: true,
    };

    pub fn is_strict(self) -> bool {
        self == SiteRules::STRICT
    }
}
