//! `EditMode "Binary"`: edits bytes without changing their number. Only `ReplaceAll … With`, `WarnIfContainsString` and
//! `WarnIfContainsFile` have an effect.

use bstr::{BStr, BString, ByteSlice};

use super::table::{self, Op, Replace, Warn};
use super::{Block, EditWorld, Edited, MessageLevel};
use dsau_policy::Ere;

/// `padding` fills a replacement that is shorter than the match.
pub fn edit(file: &BStr, content: &[u8], blocks: &[Block<'_>], padding: u8, world: &mut dyn EditWorld) -> Edited {
    let mut bytes = content.to_vec();
    let mut failed = false;
    let mut pattern: Option<BString> = None;
    for block in blocks {
        if !world.holds(block.class) {
            continue;
        }
        for command in block.commands {
            let arg = world.expand(command.arg.as_bstr());
            // A command yields what to warn about, if anything.
            let result = match table::find(command.name) {
                Some(Op::Replace(Replace::All)) => {
                    pattern = Some(arg);
                    Ok(None)
                }
                Some(Op::Replace(Replace::With)) => match pattern.take() {
                    Some(pattern) => replace(&mut bytes, pattern.as_bstr(), arg.as_bstr(), padding).map(|()| None),
                    None => Ok(None),
                },
                Some(Op::Warn(Warn::ContainsString)) => {
                    Ok(bytes.contains_str(&arg).then(|| format!("the string {arg}")))
                }
                Some(Op::Warn(Warn::ContainsFile)) => match world.read(arg.as_bstr()) {
                    Ok(other) if !other.is_empty() && bytes.contains_str(&other) => {
                        Ok(Some(format!("the content of file {arg}")))
                    }
                    Ok(_) => Ok(None),
                    Err(error) => Err(format!("{arg}: {error}")),
                },
                Some(Op::Setting(_)) => Ok(None),
                _ => Err(format!("{} cannot be used in binary mode", command.name)),
            };

            match result {
                Ok(None) => {}
                Ok(Some(finding)) => {
                    let line = format!("Warning, file {file} has {finding}");
                    world.say(MessageLevel::Warning, BStr::new(&line));
                }
                Err(why) => {
                    failed = true;
                    for line in [why, format!("Error editing file {file}")] {
                        world.say(MessageLevel::Error, BStr::new(&line));
                    }
                }
            }
        }
    }

    Edited {
        changed: bytes != content,
        content: bytes,
        by_script: false,
        failed,
    }
}

/// Replaces every match, or none if the replacement is longer than a match.
fn replace(bytes: &mut [u8], pattern: &BStr, with: &BStr, padding: u8) -> Result<(), String> {
    let ere = Ere::for_bytes(pattern).map_err(|e| e.to_string())?;
    let mut new = bytes.to_vec();
    let mut at = 0;
    while let Some((from, to)) = ere.find(bytes, at) {
        if from == to {
            at = to + 1;
            if at > bytes.len() {
                break;
            }
            continue;
        }
        if with.len() > to - from {
            return Err(format!(
                "ReplaceAll [{pattern}] With [{with}]: the replacement is longer than the matched text"
            ));
        }

        let (text, rest) = new[from..to].split_at_mut(with.len());
        text.copy_from_slice(with);
        rest.fill(padding);
        at = to;
    }
    bytes.copy_from_slice(&new);
    Ok(())
}
