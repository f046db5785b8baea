//! Mode strings of `mode=`.

/// Bits to set and bits to clear; all others stay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ModeChange {
    pub set: u32,
    pub clear: u32,
}

/// Its message is that of cfengine 2.
#[derive(Debug, thiserror::Error)]
#[error("Invalid mode string ({0})")]
pub struct InvalidMode(String);

impl ModeChange {
    /// `None` for an invalid mode.
    pub fn of(text: &[u8]) -> Option<ModeChange> {
        ModeChange::parse(text).ok()
    }

    pub fn exactly(mode: u32) -> Self {
        ModeChange {
            set: mode & 0o7777,
            clear: !mode & 0o7777,
        }
    }

    pub fn apply(self, mode: u32) -> u32 {
        (mode & !self.clear) | self.set
    }

    /// For directories: with `rxdirs`, whoever may read may also search.
    pub fn apply_to_dir(self, mode: u32, rxdirs: bool) -> u32 {
        let wanted = self.apply(mode);
        // Shifting a read bit by two gives the search bit of the same class of users (0o400 becomes 0o100). Only the read bits that the
        // mode string sets count, not those that the directory has already.
        if rxdirs {
            wanted | ((self.set & 0o444) >> 2)
        } else {
            wanted
        }
    }

    /// Parses comma-separated parts, numeric (`644`, `+2000`, `-002`) or symbolic (`u=rwx,og+rx`).
    pub fn parse(text: &[u8]) -> Result<ModeChange, InvalidMode> {
        let mut change = ModeChange::default();
        for part in text.split(|byte| *byte == b',') {
            change
                .part(part)
                .map_err(|()| InvalidMode(String::from_utf8_lossy(text).into()))?;
        }
        Ok(change)
    }

    /// Adds one part of a mode string: classes of users, an operator, and then a number or permission letters.
    fn part(&mut self, part: &[u8]) -> Result<(), ()> {
        let letter_count = part
            .iter()
            .take_while(|byte| matches!(byte, b'u' | b'g' | b'o' | b'a'))
            .count();
        let (letters, mut rest) = part.split_at(letter_count);
        // The bits that belong to these classes of users, including setuid, setgid and sticky.
        let scope = letters.iter().fold(0, |mask, letter| {
            mask | match letter {
                b'u' => 0o4700,
                b'g' => 0o2070,
                b'o' => 0o1007,
                _ => 0o7777,
            }
        });

        if rest.is_empty() {
            // An empty part changes nothing; letters without an operator are an error.
            return if letters.is_empty() { Ok(()) } else { Err(()) };
        }

        let operator = match rest[0] {
            sign @ (b'+' | b'-' | b'=') => {
                rest = &rest[1..];
                sign
            }
            _ => b'=',
        };
        if rest.first().is_some_and(u8::is_ascii_digit) {
            if !letters.is_empty() {
                return Err(());
            }

            self.change(operator, octal_mode(rest)?, 0o7777);
            return Ok(());
        }

        let mut bits = 0;
        for letter in rest {
            bits |= match letter {
                b'r' => 0o444,
                b'w' => 0o222,
                b'x' => 0o111,
                b's' => 0o6000,
                b't' => 0o1000,
                _ => return Err(()),
            };
        }

        if letters.is_empty() {
            // Without a class of users, cfengine 2 ignores a part such as `+x`, and the parser warns about it. Only `+t` and `-t` are
            // applied, because the sticky bit belongs to no class of users.
            if rest == b"t" && operator != b'=' {
                self.change(operator, 0o1000, 0o1000);
            }
            return Ok(());
        }
        self.change(operator, bits & scope, scope);
        Ok(())
    }

    /// Applies `+`, `-` or `=` with these bits. `=` clears the other bits of `scope`. A later part overrides an earlier one.
    fn change(&mut self, operator: u8, bits: u32, scope: u32) {
        let (set, clear) = match operator {
            b'+' => (bits, 0),
            b'-' => (0, bits),
            _ => (bits, scope & !bits),
        };
        self.set = (self.set & !clear) | set;
        self.clear = (self.clear & !set) | clear;
    }
}

fn octal_mode(digits: &[u8]) -> Result<u32, ()> {
    let mut value: u32 = 0;
    for digit in digits {
        if !(b'0'..=b'7').contains(digit) || value > 0o7777 {
            return Err(());
        }
        value = value * 8 + u32::from(digit - b'0');
    }
    if value > 0o7777 { Err(()) } else { Ok(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mode_strings() {
        for (text, before, after) in [
            ("4755", 0o666, 0o4755),
            ("+111", 0o666, 0o777),
            ("-022", 0o666, 0o644),
            ("u=rwx,og=rx", 0o666, 0o755),
            ("g=rx,o=", 0o666, 0o650),
            ("go-w,u+x", 0o666, 0o744),
            ("a-x", 0o777, 0o666),
            ("o=r", 0o777, 0o774),
            ("u+s", 0o755, 0o4755),
            ("=644", 0o777, 0o644),
            ("g-w,o-r", 0o666, 0o642),
            ("+x", 0o666, 0o666),
            ("u=rwx,go=rx,+t", 0o600, 0o1755),
            ("a+rx,-t", 0o1700, 0o755),
        ] {
            assert_eq!(
                ModeChange::parse(text.as_bytes()).unwrap().apply(before),
                after,
                "{text}"
            );
        }
    }

    #[test]
    fn invalid_mode_is_refused() {
        for text in ["u*x", "8", "77777", "u+644", "rwz", "u"] {
            assert!(ModeChange::parse(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn readable_directory_is_searchable() {
        let change = ModeChange::parse(b"a+r").unwrap();
        assert_eq!(change.apply_to_dir(0o700, true), 0o755);
        assert_eq!(change.apply_to_dir(0o700, false), 0o744);
        assert_eq!(ModeChange::parse(b"640").unwrap().apply_to_dir(0o777, true), 0o750);
    }
}
