//! Commands on the file as a whole: line ends, variables, scripts, warnings.

use bstr::{BStr, ByteSlice};

use super::MessageLevel;
use super::file_text::FileText;
use super::table::{Test, Warn, Whole};
use super::text::{EditError, EditResult, LineMatcher, Text, content_of};
use dsau_policy::Ere;

impl Text<'_> {
    pub fn whole(&mut self, op: Whole, name: &str, arg: &BStr) -> EditResult {
        match op {
            Whole::Expand => {
                for line in &mut self.lines {
                    *line = self.world.expand(line.as_bstr());
                }
            }
            Whole::EndOfLine => match arg.to_ascii_lowercase().as_slice() {
                b"dos" => self.dos = Some(true),
                b"unix" => {
                    for line in &mut self.lines {
                        let kept = line.trim_end_with(|c| c == '\r').len();
                        line.truncate(kept);
                    }
                    self.dos = Some(false);
                }
                _ => {
                    return Err(EditError::Fail(vec![format!(
                        "{name} must be dos or unix, not \"{arg}\""
                    )]));
                }
            },
            Whole::SetScript => self.script = Some(arg.to_owned()),
            Whole::Script => self.run_script(arg)?,
            Whole::ScriptIf { not } => {
                let ere = Ere::new(arg)?;
                let has_match = self.lines.iter().any(|line| ere.matches(line));
                if has_match != not {
                    let Some(script) = self.script.clone() else {
                        return Err(EditError::Fail(vec![format!("{name}: no script was set by SetScript")]));
                    };
                    self.run_script(script.as_bstr())?;
                }
            }
        }
        Ok(())
    }

    /// Runs a script on the file as edited so far. The script may change the file, so the edit continues with what the script has left.
    fn run_script(&mut self, script: &BStr) -> EditResult {
        let before = match self.on_disk.write(&self.lines, self.dos) {
            Ok(before) => before,
            Err(why) => return Err(EditError::Fail(vec![why.to_string()])),
        };
        match self.world.run_script(script, &before) {
            Ok(None) => {}
            Ok(Some(content)) => {
                let after = FileText::read(&content).map_err(|why| EditError::Fail(vec![why.to_string()]))?;
                // Either the script has changed the lines, or the edits before it were saved for it.
                if after.lines != self.lines || after.lines != self.on_disk.lines {
                    self.by_script = true;
                }
                self.lines.clone_from(&after.lines);
                self.on_disk = after;
                self.dos = None;
                self.here = 0;
            }
            Err(error) => return Err(EditError::Fail(vec![format!("Could not run script {script}: {error}")])),
        }
        Ok(())
    }

    pub fn warn(&mut self, op: Warn, arg: &BStr) -> EditResult {
        let finding = match op {
            Warn::Line(test) => self.any(test, arg)?.then(|| format!("a line {} {arg}", verb(test))),
            Warn::NoLine(test) => (!self.any(test, arg)?).then(|| format!("no line {} {arg}", verb(test))),
            // Tested before the edit; here the file exists.
            Warn::FileMissing => None,
            Warn::ContainsString => content_of(&self.lines)
                .contains_str(arg)
                .then(|| format!("the string {arg}")),
            Warn::ContainsFile => match self.world.read(arg) {
                Ok(other) => (!other.is_empty() && content_of(&self.lines).contains_str(&other))
                    .then(|| format!("the content of file {arg}")),
                Err(error) => {
                    self.say(MessageLevel::Inform, format!("WarnIfContainsFile {arg}: {error}"));
                    None
                }
            },
        };
        if let Some(finding) = finding {
            let line = format!("Warning, file {} has {finding}", self.file);
            self.say(MessageLevel::Warning, line);
        }
        Ok(())
    }

    fn any(&self, test: Test, arg: &BStr) -> Result<bool, EditError> {
        let matcher = LineMatcher::new(test, arg)?;
        Ok(self.lines.iter().any(|line| matcher.matches(line)))
    }
}

fn verb(test: Test) -> &'static str {
    match test {
        Test::Starting => "starting",
        Test::Containing => "containing",
        Test::Matching => "matching",
        Test::Same => "equal to",
    }
}
