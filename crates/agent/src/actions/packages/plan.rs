//! What a package manager would do, from the output of its simulation.

use bstr::{BString, ByteSlice};

use super::error::Output;
use crate::reporting::event::ChangeKind;

/// The exit status of zypper(8) if one of the names is unknown.
const ZYPPER_UNKNOWN_NAME: i32 = 104;

/// One package that is installed, upgraded or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub kind: ChangeKind,
    pub name: BString,
    /// The new version; empty for a removal.
    pub version: BString,
}

impl Step {
    pub fn new(kind: ChangeKind, name: &[u8], version: &[u8]) -> Step {
        Step {
            kind,
            name: name.into(),
            version: version.into(),
        }
    }

    pub fn installing(name: &[u8], version: &[u8], replaces: bool) -> Step {
        let kind = if replaces {
            ChangeKind::Upgraded
        } else {
            ChangeKind::Installed
        };
        Step::new(kind, name, version)
    }

    pub fn is_removal(&self) -> bool {
        self.kind == ChangeKind::Removed
    }
}

/// `Inst NAME [OLD] (NEW ORIGIN)`, `Conf NAME (NEW ORIGIN)`, `Remv NAME [OLD]` of `apt-get --simulate`.
pub(super) fn of_apt(output: &Output) -> Option<Vec<Step>> {
    let mut steps: Vec<Step> = Vec::new();
    for line in &output.lines {
        let fields: Vec<&[u8]> = line.fields().collect();
        let [word, name, rest @ ..] = &fields[..] else { continue };
        let name = name.split_once_str(":").map_or(*name, |(name, _architecture)| name);
        let version = rest
            .iter()
            .find_map(|field| field.strip_prefix(b"("))
            .unwrap_or_default();
        let replaces = rest.first().is_some_and(|field| field.starts_with(b"["));
        match *word {
            b"Remv" | b"Purg" => steps.push(Step::new(ChangeKind::Removed, name, b"")),
            // A package usually has both lines, and counts once.
            b"Inst" | b"Conf" if !steps.iter().any(|step| step.name == name && !step.is_removal()) => {
                steps.push(Step::installing(name, version, replaces));
            }
            _ => {}
        }
    }
    (output.status == 0).then_some(steps)
}

/// The table of `dnf --assumeno`: headings, and below them rows of name, architecture and version. yum continues a row
/// with a long name in the next line.
pub(super) fn of_dnf(output: &Output) -> Option<Vec<Step>> {
    // Without a table, the status tells whether there is nothing to do or an error. With a table the status says nothing, because
    // `--assumeno` makes dnf fail.
    if !output.contains("Transaction Summary") {
        return (output.status == 0).then(Vec::new);
    }

    let mut rows: Vec<(ChangeKind, Vec<&[u8]>)> = Vec::new();
    let mut heading = None;
    for line in &output.lines {
        let mut fields: Vec<&[u8]> = line.fields().collect();
        if !line.starts_with(b" ") {
            // A line that is not indented ends a section. If it is a heading such as `Installing dependencies:`, it begins the next.
            let word = if line.ends_with(b":") { fields.first() } else { None };
            heading = match word.map(|word| word.trim_suffix(b":")) {
                Some(b"Installing") => Some(ChangeKind::Installed),
                Some(b"Upgrading" | b"Updating" | b"Downgrading") => Some(ChangeKind::Upgraded),
                Some(b"Removing") => Some(ChangeKind::Removed),
                _ => None,
            };
        } else if let Some(kind) = heading {
            match (&fields[..], rows.last_mut()) {
                // `replacing NAME.ARCHITECTURE VERSION`; dnf5 has columns here, too.
                ([b"replacing", name, rest @ ..], _) => {
                    let name = match name.rsplit_once_str(".") {
                        Some((name, _architecture)) if rest.len() == 1 => name,
                        _ => *name,
                    };
                    rows.push((ChangeKind::Removed, vec![name]));
                }
                // A line that is indented further continues the last row.
                (_, Some((_, row))) if line.starts_with(b"  ") => row.append(&mut fields),
                _ => rows.push((kind, fields)),
            }
        }
    }

    let step = |(kind, row): &(ChangeKind, Vec<&[u8]>)| {
        let version = if *kind == ChangeKind::Removed { None } else { row.get(2) };
        Some(Step::new(*kind, row.first()?, version.copied().unwrap_or_default()))
    };
    Some(rows.iter().filter_map(step).collect())
}

/// `<to-install><solvable type="package" name="NAME" edition="VERSION"/>...` of `zypper --xmlout`.
pub(super) fn of_zypper(output: &Output) -> Option<Vec<Step>> {
    let text = bstr::join("\n", &output.lines);
    let mut steps = Vec::new();
    let mut kind = None;
    for element in text.split_str("<") {
        let attribute = |name: &str| {
            let (_, rest) = element.split_once_str(&format!(" {name}=\""))?;
            rest.split_str("\"").next()
        };
        match element.split(|byte| b"> ".contains(byte)).next() {
            Some(b"to-install") => kind = Some(ChangeKind::Installed),
            Some(b"to-remove") => kind = Some(ChangeKind::Removed),
            Some(tag) if tag.starts_with(b"to-") => kind = Some(ChangeKind::Upgraded),
            Some(tag) if tag.starts_with(b"/to-") => kind = None,
            Some(b"solvable") => {
                if let (Some(kind), Some(name)) = (kind, attribute("name")) {
                    let version = if kind == ChangeKind::Removed {
                        None
                    } else {
                        attribute("edition")
                    };
                    steps.push(Step::new(kind, name, version.unwrap_or_default()));
                }
            }
            _ => {}
        }
    }
    (output.status != ZYPPER_UNKNOWN_NAME && output.contains("<install-summary")).then_some(steps)
}

/// Replaces the XML of a failed zypper by its error messages.
pub(super) fn zypper_errors(output: &mut Output) {
    let text = bstr::join("\n", &output.lines);
    let texts = text.split_str("<").filter_map(|element| {
        let error = element.strip_prefix(b"message type=\"error\">");
        error.or_else(|| element.strip_prefix(b"description>"))
    });
    let entities = [
        ("&apos;", "'"),
        ("&quot;", "\""),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    let plain = |line: &[u8]| {
        entities
            .iter()
            .fold(line.to_vec(), |line, (from, to)| line.replace(from, to))
    };
    output.lines = texts
        .flat_map(|text| text.lines())
        .map(|line| plain(line).into())
        .collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tests with the real programs cover the other forms.
    #[test]
    fn wrapped_rows_and_replacements_are_read() {
        let text = "Updating:\n a-long-name\n          x86_64  2:1.0-3  base  1 M\n     replacing  old.name.noarch 1-1\n\
                    Skipping packages with conflicts:\n skipped noarch 1-1 base 1 k\n\nTransaction Summary\n";
        let output = Output {
            program: "yum".into(),
            status: 1,
            lines: text.lines().map(BString::from).collect(),
        };
        let steps = vec![
            Step::new(ChangeKind::Upgraded, b"a-long-name", b"2:1.0-3"),
            Step::new(ChangeKind::Removed, b"old.name", b""),
        ];
        assert_eq!(of_dnf(&output), Some(steps));
    }
}
