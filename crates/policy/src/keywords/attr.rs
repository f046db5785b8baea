//! Attribute names: the order that resolves abbreviations, and the attributes of each section (cflegacy(5), ATTRIBUTES,
//! and cfagent.conf(5)).

use crate::Section;
use dsau_base::text::did_you_mean;

/// A prefix stands for the first name in this order that begins with it.
pub(crate) static NAMES: &[&str] = &[
    "findertype",
    "recurse",
    "mode",
    "owner",
    "group",
    "age",
    "action",
    "pattern",
    "links",
    "type",
    "destination",
    "force",
    "forcedirs",
    "forceipv4",
    "forcereplyto",
    "backup",
    "rotate",
    "size",
    "matches",
    "signal",
    "exclude",
    "copy",
    "symlink",
    "copytype",
    "linktype",
    "include",
    "dirlinks",
    "rmdirs",
    "server",
    "define",
    "elsedefine",
    "failover",
    "timeout",
    "freespace",
    "nofile",
    "acl",
    "purge",
    "useshell",
    "syslog",
    "inform",
    "ipv4",
    "netmask",
    "broadcast",
    "ignore",
    "deletedir",
    "deletefstab",
    "stealth",
    "checksum",
    "flags",
    "encrypt",
    "verify",
    "root",
    "typecheck",
    "umask",
    "compress",
    "filter",
    "background",
    "chdir",
    "chroot",
    "preview",
    "repository",
    "timestamps",
    "trustkey",
    "oldserver",
    "mountoptions",
    "readonly",
    "version",
    "cmp",
    "pkgmgr",
    "xdev",
    "rxdirs",
    "returnvars",
    "returnclasses",
    "sendclasses",
    "ifelapsed",
    "expireafter",
    "scanarrivals",
    "noabspath",
    "checkroot",
    "audit",
    "classdirs",
    "validate",
    "state",
    "enabled",
    "watch",
    "onchange",
    "health",
    "healthtimeout",
    "settle",
    "optional",
    "uid",
    "groups",
    "shell",
    "home",
    "comment",
    "sshkey",
    "sshkeyfile",
    "system",
    "purgegroups",
    "purgekeys",
    "deletehome",
    "keepbusy",
    "allowremove",
    "containers",
    "password",
    "passwordfile",
    "unless",
    "hold",
    "drain",
    "undrain",
    "build",
    "migrate",
    "environment",
    "shared",
    "sharedfile",
    "database",
    "buildinput",
    "when",
];

static COMMON: &[&str] = &[
    "define",
    "elsedefine",
    "syslog",
    "inform",
    "audit",
    "ifelapsed",
    "expireafter",
    "when",
];

/// The attributes of a section without the common ones. `None` for a section without attributes.
pub(crate) fn allowed(section: Section) -> Option<&'static [&'static str]> {
    Some(match section {
        Section::Copy => &[
            "destination",
            "mode",
            "owner",
            "group",
            "acl",
            "flags",
            "action",
            "backup",
            "repository",
            "recurse",
            "type",
            "force",
            "forcedirs",
            "forceipv4",
            "purge",
            "stealth",
            "verify",
            "encrypt",
            "trustkey",
            "xdev",
            "checkroot",
            "classdirs",
            "typecheck",
            "oldserver",
            "timestamps",
            "include",
            "exclude",
            "ignore",
            "filter",
            "symlink",
            "linktype",
            "size",
            "server",
            "failover",
            "rxdirs",
            "findertype",
            "validate",
        ],
        Section::Files => &[
            "mode",
            "owner",
            "group",
            "action",
            "recurse",
            "links",
            "ignore",
            "include",
            "exclude",
            "filter",
            "xdev",
            "acl",
            "flags",
            "rxdirs",
            "checksum",
            "findertype",
        ],
        Section::Directories => &["mode", "owner", "group", "rxdirs", "acl", "flags", "action"],
        Section::Tidy => &[
            "pattern", "include", "age", "recurse", "size", "type", "rmdirs", "dirlinks", "links", "compress",
            "ignore", "exclude", "filter", "xdev",
        ],
        Section::Links => &[
            "type", "copy", "include", "exclude", "ignore", "filter", "copytype", "recurse", "nofile", "action",
        ],
        Section::Disable => &["destination", "type", "rotate", "size", "repository", "action"],
        Section::Processes => &[
            "signal",
            "matches",
            "action",
            "useshell",
            "owner",
            "group",
            "chdir",
            "chroot",
            "umask",
            "include",
            "exclude",
            "filter",
            "containers",
        ],
        Section::Services => &[
            "state",
            "enabled",
            "watch",
            "validate",
            "onchange",
            "health",
            "healthtimeout",
            "settle",
            "timeout",
            "optional",
            "action",
            "drain",
            "undrain",
        ],
        Section::Releases => &[
            "owner",
            "group",
            "build",
            "migrate",
            "environment",
            "shared",
            "sharedfile",
            "database",
            "buildinput",
            "timeout",
        ],
        Section::Users => &[
            "state",
            "uid",
            "group",
            "groups",
            "shell",
            "home",
            "comment",
            "sshkey",
            "sshkeyfile",
            "system",
            "purgegroups",
            "purgekeys",
            "deletehome",
            "keepbusy",
            "password",
            "passwordfile",
            "action",
        ],
        Section::ShellCommands => &[
            "timeout",
            "useshell",
            "umask",
            "owner",
            "group",
            "background",
            "chdir",
            "chroot",
            "preview",
            "noabspath",
            "unless",
        ],
        Section::Packages => &["pkgmgr", "cmp", "version", "action", "allowremove", "hold"],
        Section::Disks => &["freespace", "force", "scanarrivals"],
        Section::Mountables => &["readonly", "mountoptions"],
        Section::Unmount => &["deletedir", "deletefstab", "force"],
        Section::MiscMounts => &["mode"],
        Section::Interfaces => &["netmask", "broadcast"],
        Section::Methods => &[
            "action",
            "server",
            "returnvars",
            "returnclasses",
            "sendclasses",
            "forcereplyto",
            "owner",
            "group",
            "chdir",
            "chroot",
        ],
        Section::Admit | Section::Deny => &["root", "encrypt"],
        Section::Alerts | Section::Resolve | Section::Scli => &[],
        _ => return None,
    })
}

/// The result of [`find`].
pub(crate) enum AttrLookup {
    Name(&'static str),
    /// The attribute exists, but not in this section.
    OtherSection(&'static str),
    /// No attribute begins like this.
    Unknown,
}

/// Resolves an abbreviation in any case.
pub(crate) fn find(section: Section, written: &[u8]) -> AttrLookup {
    let begins =
        |name: &&str| name.len() >= written.len() && name.as_bytes()[..written.len()].eq_ignore_ascii_case(written);
    let exact = NAMES.iter().find(|name| name.as_bytes().eq_ignore_ascii_case(written));
    match exact.or_else(|| NAMES.iter().find(|name| begins(name))) {
        None => AttrLookup::Unknown,
        Some(name) if is_allowed(section, name) => AttrLookup::Name(name),
        Some(name) => AttrLookup::OtherSection(name),
    }
}

fn is_allowed(section: Section, name: &str) -> bool {
    match allowed(section) {
        Some(names) => names.contains(&name) || (common(section) && COMMON.contains(&name)),
        None => section == Section::EditFiles && name == "when",
    }
}

fn common(section: Section) -> bool {
    !matches!(section, Section::Admit | Section::Deny)
}

/// All attributes of a section.
pub(crate) fn names(section: Section) -> Vec<&'static str> {
    let mut names = allowed(section).unwrap_or_default().to_vec();
    if common(section) && !names.is_empty() {
        names.extend(COMMON);
    }
    names
}

pub(crate) fn hint(section: Section, written: &[u8]) -> Option<String> {
    match written.to_ascii_lowercase().as_slice() {
        b"deadlinks" => return Some("use 'nofile=' instead".into()),
        b"log" => return Some("use 'syslog=' instead".into()),
        b"secure" => return Some("no such attribute; did you mean 'encrypt='?".into()),
        lower => {
            if let Some(hint) = hint_for_ansible(section, lower) {
                return Some(hint.into());
            }
        }
    }
    let names = names(section);
    did_you_mean(written, names.iter().copied())
        .or_else(|| (!names.is_empty()).then(|| format!("{}: takes {}", section.name(), names.join(" "))))
}

/// What to write instead of a keyword or parameter of Ansible.
fn hint_for_ansible(section: Section, name: &[u8]) -> Option<&'static str> {
    Some(match (name, section) {
        (b"src" | b"path" | b"name" | b"cmd", _) => "write it first and without a name, as the object of the rule",
        (b"content", _) => "put the text into a golden file or a template",
        (b"creates", _) => "write unless=\"test -e PATH\"",
        (b"removes", _) => "write unless=\"test ! -e PATH\"",
        (b"become" | b"become_user" | b"user", _) => "rules run as root; a command takes owner=USER",
        (b"notify", _) => "give the service watch=PATH, or write define=CLASS and put a command under that class",
        (b"register" | b"changed_when", _) => "define=CLASS and elsedefine=CLASS tell other rules the result",
        (b"ignore_errors" | b"failed_when", _) => "end the command with '|| true'",
        (b"loop" | b"with_items" | b"with_dict", _) => "a reference to a list, such as $(ports), repeats the rule",
        (b"if" | b"onlyif" | b"ifvarclass", _) => "write when=VALUE, or put the rule under a class",
        (b"update_cache" | b"cache_valid_time", _) => "remove it; the lists of packages are refreshed when needed",
        (b"daemon_reload", _) => "remove it; systemd is reloaded when a unit file changes",
        (b"remote_src", _) => "a copy without server= has a source on the host",
        (b"state", Section::Packages) => "write action=install or action=remove",
        (b"state", Section::Files | Section::Directories | Section::Copy) => {
            "the section says what is done: directories: creates, links: links, and tidy: removes"
        }
        (b"environment" | b"env", Section::ShellCommands) => "write \"NAME=value COMMAND\"",
        _ => return None,
    })
}
