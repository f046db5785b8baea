//! `validate=`: a command checks each new file under its temporary name, before it replaces the old one.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use bstr::{BStr, ByteSlice};

use super::overlay;
use crate::actions::copy::context::CopyContext;
use crate::quiet_command::{self, Exit, Failed};
use crate::{BytesPath, Run};
use dsau_base::text::shell;
use dsau_transfer::fsx::{Dir, FileAttributes, Place, StagedFile, digest_of};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Whether the staged file may be installed. If not, that is reported and the file is removed.
pub fn staged(run: &mut Run<'_>, copy: &CopyContext<'_>, place: &Place, temp: &BStr) -> bool {
    let file = place.path.with_file_name(temp.as_path());
    let Err(failed) = check(validator(copy), &file, &place.path) else {
        return true;
    };
    let content = place.dir.read(temp).and_then(digest_of).unwrap_or_default();
    run.effects.state.trial.note_refusal(&place.path, &content);
    let _ = place.dir.unlink(temp);
    report(run, copy, &place.path, &failed);
    false
}

/// In a dry run: checks the content in the directory for temporary files, and returns it if it is valid. A validator may be confined to
/// the directory of the destination, or read other files there. So if it refuses the file, it runs a second time, in an overlay that
/// shows the file in that directory.
pub fn preview(
    run: &mut Run<'_>,
    copy: &CopyContext<'_>,
    shown: &Path,
    content: &mut dyn Read,
) -> io::Result<Option<File>> {
    let path = std::env::temp_dir();
    let dir = Dir::open(&path)?;
    let mut staged = StagedFile::new(&dir)?;
    staged.fill(content)?;
    let temp = staged.stage(
        "".into(),
        &FileAttributes {
            fresh: true,
            ..FileAttributes::default()
        },
    )?;

    let command = validator(copy);
    let result = check(command, &path.join(temp.as_path()), shown).or_else(|failed| {
        if !is_verdict(&failed) {
            return Err(failed);
        }
        let file = shown.with_file_name(temp.as_path());
        let in_place = dir
            .read(temp.as_bstr())
            .and_then(|mut content| overlay::with_file(&file, &mut content, || check(command, &file, shown)));
        // The second result counts only if the overlay worked and the validator ran to its end.
        match in_place {
            Ok(result) if result.as_ref().err().is_none_or(is_verdict) => result,
            _ => Err(failed),
        }
    });

    let file = dir.read(temp.as_bstr());
    dir.unlink(temp.as_bstr())?;
    if let Err(failed) = result {
        // A missing validator is no error if an earlier step of the real run might install it.
        let is_missing = failed.exit == Exit::Status(quiet_command::NOT_FOUND);
        if !is_missing || !run.effects.may_follow(shown.display(), "validate") {
            report(run, copy, shown, &failed);
            return Ok(None);
        }
    }
    file.map(Some)
}

/// Whether the validator ran to its end.
fn is_verdict(failed: &Failed) -> bool {
    matches!(failed.exit, Exit::Status(status) if status != quiet_command::NOT_FOUND)
}

fn validator<'a>(copy: &'a CopyContext<'_>) -> Option<&'a BStr> {
    copy.options.validate.as_ref().map(|command| command.as_bstr())
}

/// Runs the validator on `file`. In its output, that temporary name is replaced by `shown`, so that it is the same on all hosts.
fn check(command: Option<&BStr>, file: &Path, shown: &Path) -> Result<(), Failed> {
    let Some(command) = command else {
        return Ok(());
    };
    let line = command.replace("%s", shell::quote(file.as_os_str().as_bytes()));
    quiet_command::shell(line, TIMEOUT).map(drop).map_err(|mut failed| {
        for line in &mut failed.output {
            *line = line.replace(&*file.to_string_lossy(), &shown.to_string_lossy());
        }
        failed
    })
}

fn report(run: &mut Run<'_>, copy: &CopyContext<'_>, path: &Path, failed: &Failed) {
    let mut failed = failed.clone();
    if run.effects.report.redaction.has_file(path) {
        failed.output = vec!["the output is not shown, because the file has a secret".into()];
    }

    let path = path.display();
    run.effects
        .report
        .error(format_args!("{path} was not installed: validation failed {failed}"));
    run.effects.failed(
        path,
        format_args!("validation failed ({})", failed.exit),
        &failed.output,
    );
    run.copy_failed(copy.job);
}
