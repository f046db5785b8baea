//! Asks the kernel what its policy allows, as security_compute_av(3) does. Nothing is logged.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;

use super::{Label, SELINUXFS};

/// In the flags of a decision: denials of this domain are not enforced.
const PERMISSIVE: u32 = 1;

/// Reads a number from a file of selinuxfs.
fn read_number(name: &str) -> Option<u32> {
    let text = fs::read_to_string(Path::new(SELINUXFS).join(name)).ok()?;
    text.trim().parse().ok()
}

/// Whether a daemon of type `domain` may read a file, or search a directory, with this label. `None`: SELinux is not
/// enforced, or the policy does not know the domain or the label.
pub fn may_read(domain: &str, label: &Label, is_dir: bool) -> Option<bool> {
    if read_number("enforce")? != 1 {
        return None;
    }

    // The policy numbers the permissions of a class from 1, and a decision has a bit for each.
    let (class, permissions): (_, &[_]) = if is_dir {
        ("dir", &["search"])
    } else {
        ("file", &["open", "read"])
    };
    let mut needed = 0;
    for permission in permissions {
        let index = read_number(&format!("class/{class}/perms/{permission}"))?;
        needed |= 1_u32.checked_shl(index.checked_sub(1)?)?;
    }

    // The kernel answers a request `SOURCE TARGET CLASS` through the same file.
    let level = if read_number("mls") == Some(1) { ":s0" } else { "" };
    let class = read_number(&format!("class/{class}/index"))?;
    let request = format!("system_u:system_r:{domain}{level} {} {class}", label.0);
    let path = Path::new(SELINUXFS).join("access");
    let mut file = File::options().read(true).write(true).open(path).ok()?;
    file.write_all(request.as_bytes()).ok()?;
    let mut decision = String::new();
    file.read_to_string(&mut decision).ok()?;
    permits(&decision, needed)
}

/// A decision is `ALLOWED DECIDED AUDITALLOW AUDITDENY SEQUENCE FLAGS`.
fn permits(decision: &str, needed: u32) -> Option<bool> {
    let field = |index| u32::from_str_radix(decision.split_whitespace().nth(index)?, 16).ok();
    let is_allowed = field(0)? & needed == needed;
    Some(is_allowed || field(5)? & PERMISSIVE != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_permissions_are_needed_unless_permissive() {
        assert_eq!(permits("40012 ffffffff 0 ffffffff 1 0", 0x40002), Some(true));
        assert_eq!(permits("12 ffffffff 0 ffffffff 1 0", 0x40002), Some(false));
        assert_eq!(permits("0 ffffffff 0 ffffffff 1 1", 0x40002), Some(true));
        assert_eq!(permits("", 2), None);
    }
}
