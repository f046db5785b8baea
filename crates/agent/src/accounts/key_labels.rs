//! SELinux labels of authorized keys. The SELinux policy knows homes only in the usual places, so sshd cannot read a key file with
//! the configured label in a home such as /u01/app.

use std::fs;
use std::io;
use std::path::Path;

use dsau_base::sys::at::Object;
use dsau_base::sys::selinux::{self, Label};

const SSHD: &str = "sshd_t";
const KEYS: &str = "ssh_home_t";

/// If the present label of a key file or its directory stops sshd, returns a label that does not: the one that is configured for the
/// path, or else `ssh_home_t`.
pub fn needed(object: &Object) -> io::Result<Option<Label>> {
    let is_dir = object.meta()?.is_dir();
    let permits = |label: &Label| selinux::may_read(SSHD, label, is_dir);
    let Some(now) = Label::of_object(object).filter(|now| permits(now) == Some(false)) else {
        return Ok(None);
    };
    Ok(Label::configured_for(object)?
        .into_iter()
        .chain([now.with_type(KEYS)])
        .find(|label| permits(label) == Some(true)))
}

/// The first label on the way to a key file that stops sshd, with a hint.
pub(super) fn check_path(file: &Path) -> Result<(), String> {
    if !selinux::is_enabled() {
        return Ok(());
    }
    let Ok(file) = fs::canonicalize(file) else {
        return Ok(());
    };

    for path in file.ancestors() {
        let is_denied = |label: &Label| selinux::may_read(SSHD, label, path != file) == Some(false);
        if let Some(label) = Label::of_path(path).filter(is_denied) {
            return Err(format!(
                "SELinux keeps sshd from reading {} ({}); label it with semanage-fcontext(8) and restorecon(8)",
                path.display(),
                label.type_name()
            ));
        }
    }
    Ok(())
}
