//! The names of control and special variables. They ignore case and are shared by all scopes.

use std::sync::LazyLock;

/// Control variables with one value.
pub(crate) static SCALARS: &[&str] = &[
    "aixinstallcommand",
    "dpkginstallcommand",
    "dpkgremovecommand",
    "freebsdinstallcommand",
    "freebsdremovecommand",
    "portageinstallcommand",
    "portageremovecommand",
    "rpminstallcommand",
    "rpmremovecommand",
    "suninstallcommand",
    "sunremovecommand",
    "auditing",
    "binarypaddingchar",
    "bindtointerface",
    "cfinputs_version",
    "checksumdatabase",
    "checksumpurge",
    "checksumupdates",
    "childlibpath",
    "compress",
    "compresscommand",
    "defaultcopytype",
    "defaultpkgmgr",
    "deletenonuserfiles",
    "deletenonownerfiles",
    "deletenonusermail",
    "deletenonownermail",
    "warnnonuserfiles",
    "warnnonownerfiles",
    "warnnonusermail",
    "warnnonownermail",
    "domain",
    "dryrun",
    "editbinaryfilesize",
    "editfilesize",
    "emailfrom",
    "emailmaxlines",
    "sysadm",
    "smtpserver",
    "emptyresolvconf",
    "exclamation",
    "expireafter",
    "nonalphanumfiles",
    "fullencryption",
    "hostnamekeys",
    "ifelapsed",
    "ignorefriendregex",
    "ignoreinterfaceregex",
    "inform",
    "verbose",
    "syslog",
    "warnings",
    "showactions",
    "interfacename",
    "netmask",
    "nfstype",
    "lastseen",
    "lastseenexpireafter",
    "logtidyhomefiles",
    "maxcfengines",
    "methodname",
    "moduledirectory",
    "outputprefix",
    "purgeemptysource",
    "repchar",
    "repository",
    "split",
    "rpmcommand",
    "secureinput",
    "sensiblesize",
    "sensiblecount",
    "site",
    "faculty",
    "skipidentify",
    "splaytime",
    "strictsite",
    "sync",
    "syslogchanges",
    "syslogfacility",
    "timeout",
    "umask",
    "underscoreclasses",
    "cfruncommand",
    "denybadclocks",
    "logallconnections",
    "logencryptedtransfers",
    "maxconnections",
    "checksum_alerts",
    "lockdirectory",
    "logdirectory",
];

/// Control variables that accumulate over several assignments.
pub(crate) static LISTS: &[&str] = &[
    "abortclasses",
    "access",
    "actionsequence",
    "addclasses",
    "addinstallable",
    "adoptpaths",
    "allowredefinitionof",
    "autodefine",
    "copylinks",
    "linkcopies",
    "excludecopy",
    "excludelink",
    "singlecopy",
    "emailto",
    "fileextensions",
    "suspiciousnames",
    "homepattern",
    "mountpattern",
    "methodparameters",
    "methodpeers",
    "schedule",
    "schedulesplay",
    "spooldirectories",
    "timezone",
    "allowconnectionsfrom",
    "allowmultipleconnectionsfrom",
    "allowusers",
    "denyconnectionsfrom",
    "dynamicaddresses",
    "skipverify",
    "trustkeysfrom",
];

/// Lists whose words stay bound to the predicate of their assignment.
pub(crate) static BOUND: &[&str] = &[
    "actionsequence",
    "autodefine",
    "copylinks",
    "linkcopies",
    "excludecopy",
    "excludelink",
    "singlecopy",
];

/// Special variables that `facts` sets.
pub(crate) static FACTS: &[&str] = &[
    "arch",
    "ostype",
    "dsau_codename",
    "class",
    "binserver",
    "date",
    "year",
    "month",
    "day",
    "hr",
    "min",
    "fqhost",
    "host",
    "ipaddress",
    "version",
    "this",
];

/// The lower-case name of a control or special variable.
pub(crate) fn own(name: &[u8]) -> Option<&'static str> {
    static SORTED: LazyLock<Vec<&str>> = LazyLock::new(|| {
        let mut all = [SCALARS, LISTS, FACTS].concat();
        all.sort_unstable_by_key(|known| (known.len(), *known));
        all
    });
    let lower = || name.iter().map(u8::to_ascii_lowercase);
    let order = |known: &&str| known.len().cmp(&name.len()).then_with(|| known.bytes().cmp(lower()));
    let found = SORTED[SORTED.binary_search_by(order).ok()?];
    Some(if found == "faculty" { "site" } else { found })
}

/// The control variable that a name differs from in one or two letters. Short names are never suggested.
pub(crate) fn nearly(name: &[u8]) -> Option<&'static str> {
    let most = match name.len() {
        0..6 => return None,
        6..9 => 1,
        _ => 2,
    };
    let name = name.to_ascii_lowercase();
    SCALARS
        .iter()
        .chain(LISTS)
        .copied()
        .filter(|own| own.len().abs_diff(name.len()) <= most)
        .map(|own| (dsau_base::text::distance(&name, own.as_bytes()), own))
        .filter(|(far, _)| *far <= most)
        .min()
        .map(|(_, own)| own)
}

pub(crate) fn is_list(own: &str) -> bool {
    LISTS.contains(&own)
}

static ASCII: [u8; 128] = {
    let mut all = [0; 128];
    let mut code = 0;
    while code < all.len() {
        all[code] = code as u8;
        code += 1;
    }
    all
};

/// The value of a character variable such as `$(tab)`. `$(ascii[44])` is for the list separators in values.
pub(crate) fn character(name: &[u8]) -> Option<&'static [u8]> {
    Some(match name.to_ascii_lowercase().as_slice() {
        b"cr" => b"\r",
        b"lf" | b"n" => b"\n",
        b"tab" => b"\t",
        b"spc" => b" ",
        b"colon" => b":",
        b"quote" => b"'",
        b"dblquote" => b"\"",
        b"dollar" => b"$",
        other => {
            let code = other.strip_circumfix(b"ascii[", b"]")?;
            let code: usize = std::str::from_utf8(code).ok()?.parse().ok()?;
            ASCII.get(code..=code)?
        }
    })
}
