//! Names of signals in a policy.

use bstr::{BStr, ByteSlice};
use nix::sys::signal::Signal;

/// The signal that `signal=` names: `hup`, `SIGHUP`, `1`.
pub fn signal(text: &BStr) -> Option<Signal> {
    let text = text.to_str().ok()?.trim().to_ascii_uppercase();
    if let Ok(number) = text.parse::<i32>() {
        return Signal::try_from(number).ok();
    }
    let name = text.trim_prefix("SIG");
    format!("SIG{name}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_by_name_and_number() {
        for text in ["hup", "SIGHUP", "HUP", "1"] {
            assert_eq!(signal(text.into()), Some(Signal::SIGHUP), "{text}");
        }
        assert_eq!(signal("zap".into()), None);
    }
}
