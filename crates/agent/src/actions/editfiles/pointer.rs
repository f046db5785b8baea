//! Commands that move the pointer, which marks the current line. It never leaves the lines of the file.

use bstr::BStr;

use super::table::Pointer;
use super::text::{EditError, EditResult, Text, no_match, number};
use dsau_policy::Ere;

impl Text<'_> {
    pub fn move_pointer(&mut self, op: Pointer, name: &str, arg: &BStr) -> EditResult {
        let last = self.lines.len().saturating_sub(1);
        match op {
            Pointer::Last => self.here = last,
            Pointer::Locate => {
                let ere = Ere::new(arg)?;
                self.here = self.locate(&ere).ok_or_else(|| no_match(name, arg))?;
            }
            Pointer::Increment => {
                let by = number(arg)
                    .and_then(|by| isize::try_from(by).ok())
                    .ok_or_else(|| EditError::Fail(vec![format!("{name} needs a number, not \"{arg}\"")]))?;
                self.here = self.here.saturating_add_signed(by).min(last);
            }
            // The manual of cfengine 2 has "EOF" for the last line.
            Pointer::Reset if arg.eq_ignore_ascii_case(b"EOF") => self.here = last,
            Pointer::Reset => self.here = self.count(name, arg)?.saturating_sub(1).min(last),
        }
        Ok(())
    }
}
