//! The names of functions. They ignore case.

use bstr::ByteSlice;

use dsau_base::text::did_you_mean;

/// The functions of `groups:` and `control:`.
pub(crate) static EVALUATED: &[&str] = &[
    "AccessedBefore",
    "ChangedBefore",
    "IsNewerThan",
    "ClassMatch",
    "FileExists",
    "IsDir",
    "IsLink",
    "IsPlain",
    "HostRange",
    "IPRange",
    "IsDefined",
    "IsGreaterThan",
    "IsLessThan",
    "PrepModule",
    "RegCmp",
    "ReturnsZero",
    "ReturnsZeroShell",
    "Strcmp",
    "UserExists",
    "GroupExists",
    "A",
    "ExecResult",
    "ExecShellResult",
    "RandomInt",
    "ReadFile",
    "ReadArray",
    "ReadTable",
    "ReadList",
    "ReadTCP",
    "SelectPartitionLeader",
    "SelectPartitionNeighbours",
    "SelectPartitionNeighbors",
];

/// The functions of `alerts:`. The agent implements them, because they act on the machine.
pub(crate) static ALERTS: &[&str] = &[
    "FriendStatus",
    "PrintFile",
    "ShowState",
    "SetState",
    "UnsetState",
    "SysLog",
    "ReturnVariables",
    "ReturnClasses",
];

pub(crate) fn all() -> impl Iterator<Item = &'static str> {
    EVALUATED.iter().chain(ALERTS).copied()
}

pub(crate) fn is_known(name: &[u8]) -> bool {
    all().any(|known| known.as_bytes().eq_ignore_ascii_case(name))
}

pub(crate) fn is_alert(name: &[u8]) -> bool {
    ALERTS.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(name))
}

/// The error for a function in the wrong section.
pub(crate) fn out_of_place(name: &[u8], section: &str) -> String {
    let name = name.as_bstr();
    if name.eq_ignore_ascii_case(b"ExecResult") || name.eq_ignore_ascii_case(b"ExecShellResult") {
        "Use of Exec[Shell]Result(s) outside of variable assignment".into()
    } else if is_known(name) {
        format!("Function {name} out of place: not allowed in {section}:")
    } else {
        format!("Internal function ({name}) not recognized")
    }
}

pub(crate) fn hint(name: &[u8]) -> Option<String> {
    if is_known(name) {
        None
    } else {
        did_you_mean(name, all())
    }
}
