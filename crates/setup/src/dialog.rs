//! Dialogs with the administrator: on a terminal or pipe, or without questions for a replay.

use std::io::{self, BufRead, Write};

/// Columns of a screen.
pub const WIDTH: usize = 80;
const PAUSE: &str = "Press \"Enter\" to continue...";
/// The longest answer in bytes.
const MAX_ANSWER: u64 = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The dialog prints a blank after the prompt.
    pub prompt: &'static str,
    /// Used for an empty answer.
    pub default: &'static str,
    /// Shown for the answer `?`.
    pub help: &'static str,
}

/// Parses y, yes, n or no.
pub fn yes(answer: &str) -> Option<bool> {
    match answer.to_ascii_lowercase().as_str() {
        "y" | "yes" => Some(true),
        "n" | "no" => Some(false),
        _ => None,
    }
}

/// Why a dialog ended.
#[derive(Debug, thiserror::Error)]
pub enum DialogError {
    /// There are no more answers, which is a regular end.
    #[error("end of input")]
    EndOfInput,
    /// Reading or writing failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Asks questions and shows text.
pub trait Dialog {
    /// Shows a text folded at 80 columns, and a line break.
    fn say(&mut self, text: &str) -> Result<(), DialogError> {
        self.line(&fold(text))
    }

    /// Shows a line without folding, for tables and JSON.
    fn line(&mut self, text: &str) -> Result<(), DialogError>;

    /// Whether only results and problems are wanted.
    fn is_brief(&self) -> bool {
        false
    }

    /// Shows a line as [`Dialog::line`] does, unless the dialog is brief.
    fn detail(&mut self, text: &str) -> Result<(), DialogError> {
        if self.is_brief() { Ok(()) } else { self.line(text) }
    }

    /// Returns the trimmed answer, or the default for an empty one.
    fn ask(&mut self, question: &Question) -> Result<String, DialogError>;

    /// Waits for Enter.
    fn pause(&mut self) -> Result<(), DialogError>;

    /// Whether somebody answers. Otherwise each question gets its default.
    fn is_answered(&self) -> bool {
        true
    }
}

/// A dialog on a terminal or pipe.
pub struct TextDialog<'a> {
    input: &'a mut dyn BufRead,
    output: &'a mut dyn Write,
    /// Whether the input is a terminal, which echoes the answer and its line break. For a pipe, the dialog writes that line break.
    echo: bool,
}

impl<'a> TextDialog<'a> {
    /// `terminal`: `input` is a terminal that echoes.
    pub fn new(input: &'a mut dyn BufRead, output: &'a mut dyn Write, terminal: bool) -> Self {
        TextDialog {
            input,
            output,
            echo: terminal,
        }
    }

    fn read(&mut self) -> Result<String, DialogError> {
        self.output.flush()?;
        let mut line = Vec::new();
        let mut limited = io::Read::take(&mut *self.input, MAX_ANSWER);
        if limited.read_until(b'\n', &mut line)? == 0 {
            writeln!(self.output)?;
            self.output.flush()?;
            return Err(DialogError::EndOfInput);
        }
        if !self.echo {
            writeln!(self.output)?;
        }
        Ok(String::from_utf8_lossy(&line).trim().to_string())
    }
}

impl Dialog for TextDialog<'_> {
    fn line(&mut self, text: &str) -> Result<(), DialogError> {
        writeln!(self.output, "{text}")?;
        Ok(self.output.flush()?)
    }

    fn ask(&mut self, question: &Question) -> Result<String, DialogError> {
        loop {
            write!(self.output, "{} ", question.prompt)?;
            match self.read()?.as_str() {
                "" => return Ok(question.default.to_string()),
                "?" => writeln!(self.output, "{}\n", fold(question.help))?,
                answer => return Ok(answer.to_string()),
            }
        }
    }

    fn pause(&mut self) -> Result<(), DialogError> {
        write!(self.output, "\n{}", PAUSE)?;
        self.read()?;
        writeln!(self.output)?;
        Ok(())
    }
}

/// Shows progress and answers every question with its default.
pub struct ReplayDialog<'a> {
    output: &'a mut dyn Write,
    is_brief: bool,
}

impl<'a> ReplayDialog<'a> {
    pub fn new(output: &'a mut dyn Write) -> Self {
        ReplayDialog {
            output,
            is_brief: false,
        }
    }

    /// See [`Dialog::is_brief`].
    pub fn brief(self, is_brief: bool) -> Self {
        ReplayDialog { is_brief, ..self }
    }
}

impl Dialog for ReplayDialog<'_> {
    fn line(&mut self, text: &str) -> Result<(), DialogError> {
        writeln!(self.output, "{text}")?;
        Ok(self.output.flush()?)
    }

    fn ask(&mut self, question: &Question) -> Result<String, DialogError> {
        Ok(question.default.to_string())
    }

    fn pause(&mut self) -> Result<(), DialogError> {
        writeln!(self.output)?;
        Ok(())
    }

    fn is_brief(&self) -> bool {
        self.is_brief
    }

    fn is_answered(&self) -> bool {
        false
    }
}

/// Folds lines at 80 columns and keeps their indent.
pub fn fold(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 16);
    for (n, line) in text.split('\n').enumerate() {
        if n > 0 {
            out.push('\n');
        }
        fold_line(line, &mut out);
    }
    out
}

fn fold_line(line: &str, out: &mut String) {
    if line.chars().count() <= WIDTH {
        out.push_str(line);
        return;
    }

    let indent = &line[..line.len() - line.trim_start().len()];
    let mut column = 0;
    for word in line.split_whitespace() {
        let width = word.chars().count();
        if column > 0 && column + 1 + width > WIDTH {
            out.push('\n');
            column = 0;
        }
        if column == 0 {
            out.push_str(indent);
            column = indent.chars().count();
        } else {
            out.push(' ');
            column += 1;
        }
        out.push_str(word);
        column += width;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUESTION: Question = Question {
        prompt: "Continue? [N]:",
        default: "N",
        help: "Answer y to continue.",
    };

    fn talk(input: &str, act: impl FnOnce(&mut TextDialog<'_>)) -> String {
        let mut output = Vec::new();
        let mut input = input.as_bytes();
        act(&mut TextDialog::new(&mut input, &mut output, true));
        String::from_utf8(output).unwrap()
    }

    #[test]
    fn empty_answer_is_default_and_question_mark_helps() {
        let shown = talk("?\n\n", |dialog| {
            assert_eq!(dialog.ask(&QUESTION).unwrap(), "N");
        });
        assert_eq!(shown, "Continue? [N]: Answer y to continue.\n\nContinue? [N]: ");
    }

    #[test]
    fn end_of_input_is_not_an_answer() {
        talk("", |dialog| {
            assert!(matches!(dialog.ask(&QUESTION), Err(DialogError::EndOfInput)));
        });
    }

    #[test]
    fn endless_line_is_cut() {
        let long = "x".repeat(100_000);
        talk(&long, |dialog| {
            assert_eq!(dialog.ask(&QUESTION).unwrap().len() as u64, MAX_ANSWER);
        });
    }
}
