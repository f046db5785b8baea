//! Mail that waits to be sent. What fails for the time being is tried again at later runs (RFC 5321, section 4.5.4.1).

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use bstr::ByteSlice;

use super::{Mail, SchedError};
use dsau_base::sys::{lock, replace};

/// Seconds after which a mail is given up.
const GIVE_UP: i64 = 5 * 24 * 3600;

/// A directory with a file for each mail: the sender, the recipients, and the message.
pub struct Unsent {
    dir: PathBuf,
}

impl Unsent {
    /// The directory is created when it is needed.
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        Unsent { dir: dir.into() }
    }

    /// Stores a mail. `now` is in seconds since the epoch.
    pub fn add(&self, mail: &Mail, now: i64) -> Result<(), SchedError> {
        let failed = || SchedError::file(&self.dir);
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.dir)
            .map_err(failed())?;
        self.write(&format!("{now}-{}", std::process::id()), mail)
            .map_err(failed())
    }

    fn write(&self, name: &str, mail: &Mail) -> io::Result<()> {
        let mut text = format!("{}\n{}\n", mail.from, mail.to).into_bytes();
        text.extend_from_slice(&mail.text);
        replace(&self.dir.join(name), &text, 0o600)
    }

    /// Sends all mails, the oldest first, up to the first that has to wait. Returns all errors.
    pub fn send(&self, now: i64, mut send: impl FnMut(&Mail) -> Result<(), SchedError>) -> Vec<SchedError> {
        // The name of a file is `SECONDS-PID`.
        let time = |name: &str| {
            let (seconds, _pid) = name.split_once('-')?;
            seconds.parse::<i64>().ok()
        };
        let mut waiting: Vec<(i64, String)> = fs::read_dir(&self.dir)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter_map(|name| Some((time(&name)?, name)))
            .collect();
        waiting.sort_unstable();

        let mut errors = Vec::new();
        for (since, name) in waiting {
            let path = self.dir.join(&name);
            let (_lock, mut mail) = match take(&path) {
                Ok(Some(taken)) => taken,
                Ok(None) => continue,
                Err(error) => {
                    errors.push(SchedError::file(&path)(error));
                    continue;
                }
            };

            // A mail stays only for those recipients for whom a later attempt may succeed.
            let outcome = send(&mail);
            let retry_for = match &outcome {
                Err(SchedError::Mail { again, .. }) if now - since < GIVE_UP => again.clone(),
                _ => None,
            };
            let stored = match &retry_for {
                // All recipients are tried again, so the file stays as it is.
                Some(to) if *to == mail.to => Ok(()),
                Some(to) => {
                    mail.to.clone_from(to);
                    self.write(&name, &mail)
                }
                // The mail has been sent, or is given up.
                None => fs::remove_file(&path),
            };

            errors.extend(outcome.err());
            errors.extend(stored.map_err(SchedError::file(&path)).err());
            if retry_for.is_some() {
                break;
            }
        }
        errors
    }
}

/// Locks and reads a mail. `None`: another process sends it or has sent it.
fn take(path: &Path) -> io::Result<Option<(File, Mail)>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    // A file without links was sent and removed after we had opened it.
    if !lock::try_exclusive(&file)? || file.metadata()?.nlink() == 0 {
        return Ok(None);
    }

    let mut content = Vec::new();
    file.read_to_end(&mut content)?;
    let mut parts = content.splitn_str(3, "\n");
    let mut next = || parts.next().unwrap_or_default();
    let from = next().to_str_lossy().into_owned();
    let to = next().to_str_lossy().into_owned();
    let text = next().to_vec();
    Ok(Some((file, Mail { from, to, text })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuse(mail: &Mail, again: Option<&str>) -> Result<(), SchedError> {
        Err(SchedError::Mail {
            to: mail.to.clone(),
            why: "450 greylisted".into(),
            again: again.map(String::from),
        })
    }

    #[test]
    fn greylisted_mail_is_sent_later() {
        let dir = tempfile::tempdir().unwrap();
        let queue = Unsent::at(dir.path().join("mail"));
        let mail = Mail {
            from: "a@b".into(),
            to: "c@d,e@f".into(),
            text: b"Subject: x\n\nbody\n".to_vec(),
        };
        queue.add(&mail, 1000).unwrap();
        assert_eq!(queue.send(1000, |mail| refuse(mail, Some("e@f"))).len(), 1);

        let mut sent = Vec::new();
        let mut take = |mail: &Mail| {
            sent.push((mail.to.clone(), mail.text.clone()));
            Ok(())
        };
        assert!(queue.send(4600, &mut take).is_empty());
        assert!(queue.send(8200, &mut take).is_empty());
        assert_eq!(sent, [("e@f".to_string(), mail.text.clone())]);

        queue.add(&mail, 1000).unwrap();
        assert_eq!(queue.send(1000 + GIVE_UP, |mail| refuse(mail, Some(&mail.to))).len(), 1);
        assert!(
            queue.send(1001 + GIVE_UP, |mail| refuse(mail, None)).is_empty(),
            "it was given up"
        );
    }
}
