//! The version of the ssh client.

use dsau_base::sys::child;

/// The version of an OpenSSH client: `(9, 2)`.
pub fn version(program: &std::path::Path) -> Option<(u32, u32)> {
    let output = child::output(std::process::Command::new(program).arg("-V"), child::QUERY_TIMEOUT).ok()?;
    let text = String::from_utf8_lossy_owned(output.stderr);
    let (_, rest) = text.split_once("OpenSSH_")?;
    let (major, rest) = rest.split_once('.')?;
    let minor: String = rest.chars().take_while(char::is_ascii_digit).collect();
    Some((major.parse().ok()?, minor.parse().ok()?))
}
