//! Dialogs with the administrator: on a terminal or pipe, or without questions for a replay.

use std::io::{self, BufRead, Write};

use super::question::Question;
use super::text;

/// The longest answer in bytes.
const MAX_ANSWER: u64 = 4096;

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
        self.line(&text::fold(text))
    }

    /// Shows a line without folding, for tables and JSON.
    fn line(&mut self, text: &str) -> Result<(), DialogError>;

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
    /// The terminal echoes answers. For a pipe the line break after a prompt must be written.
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
                "?" => writeln!(self.output, "{}\n", text::fold(question.help))?,
                answer => return Ok(answer.to_string()),
            }
        }
    }

    fn pause(&mut self) -> Result<(), DialogError> {
        write!(self.output, "\n{}", text::PAUSE)?;
        self.read()?;
        writeln!(self.output)?;
        Ok(())
    }
}

/// Shows progress and answers every question with its default.
pub struct ReplayDialog<'a> {
    output: &'a mut dyn Write,
}

impl<'a> ReplayDialog<'a> {
    pub fn new(output: &'a mut dyn Write) -> Self {
        ReplayDialog { output }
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

    fn is_answered(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::super::question;
    use super::*;

    fn talk(input: &str, act: impl FnOnce(&mut TextDialog<'_>)) -> String {
        let mut output = Vec::new();
        let mut input = input.as_bytes();
        act(&mut TextDialog::new(&mut input, &mut output, true));
        String::from_utf8(output).unwrap()
    }

    #[test]
    fn empty_answer_is_default_and_question_mark_helps() {
        let shown = talk("?\n\n", |dialog| {
            assert_eq!(dialog.ask(&question::CLIENTS).unwrap(), "N");
        });
        assert_eq!(shown.matches("Would you like to manage clients? [N]: ").count(), 2);
        assert!(
            shown.contains("fully qualified") || shown.contains("Answer y"),
            "{shown}"
        );
    }

    #[test]
    fn end_of_input_is_not_an_answer() {
        talk("", |dialog| {
            assert!(matches!(dialog.ask(&question::CHOICE), Err(DialogError::EndOfInput)));
        });
    }

    #[test]
    fn endless_line_is_cut() {
        let long = "x".repeat(100_000);
        talk(&long, |dialog| {
            assert_eq!(dialog.ask(&question::CHOICE).unwrap().len() as u64, MAX_ANSWER);
        });
    }
}
