//! Lines on a terminal in which a program goes back to the first column, as progress bars do.

use std::borrow::Cow;

/// A line is shown after a label, such as `web1: `. Text that follows a return to the first column would overwrite the label, so the
/// label is inserted again before that text: `10%\r20%` becomes `10%\rweb1: 20%`.
pub fn relabel<'a>(line: &'a [u8], label: &[u8]) -> Cow<'a, [u8]> {
    if label.is_empty() || !line.iter().any(|&byte| matches!(byte, b'\r' | b'\x1b')) {
        return Cow::Borrowed(line);
    }

    let mut out = Vec::with_capacity(line.len() + label.len());
    let mut rest = line;
    let mut needs_label = false;
    while let Some(&byte) = rest.first() {
        // Each round copies one control sequence, or else one byte.
        let escape = escape_sequence(rest);
        let (text, after) = rest.split_at(escape.map_or(1, |(length, _)| length));
        match (byte, escape) {
            (b'\r', _) | (_, Some((_, Escape::ToStart))) => needs_label = true,
            // The label waits for visible text, because this sequence may erase the line.
            (_, Some((_, Escape::Other))) => {}
            (b'\n', _) => {}
            _ if needs_label => {
                out.extend_from_slice(label);
                needs_label = false;
            }
            _ => {}
        }
        out.extend_from_slice(text);
        rest = after;
    }
    Cow::Owned(out)
}

#[derive(Clone, Copy)]
enum Escape {
    /// The cursor goes to the first column.
    ToStart,
    Other,
}

/// The length and meaning of a control sequence (ECMA-48) at the start of a text.
fn escape_sequence(text: &[u8]) -> Option<(usize, Escape)> {
    let parameters = text.strip_prefix(b"\x1b[")?;
    // A byte from `@` to `~` ends the sequence. The final byte `G` moves the cursor to the column in the parameter.
    let length = parameters.iter().position(|byte| (0x40..=0x7e).contains(byte))?;
    let meaning = match (parameters[length], &parameters[..length]) {
        (b'G', b"" | b"0" | b"1") => Escape::ToStart,
        _ => Escape::Other,
    };
    // The sequence is ESC, `[`, the parameters, and the final byte that was found above.
    Some((length + 3, meaning))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_bars_leave_the_name_of_the_host() {
        for (line, wanted) in [
            ("a\r\n", "a\r\n"),
            ("10%\r100%", "10%\rn1: 100%"),
            ("a\r\rb\r", "a\r\rn1: b\r"),
            ("a\r\x1b[K50%\x1b[1Gb", "a\r\x1b[Kn1: 50%\x1b[1Gn1: b"),
            ("a\x1b[2K\r\x1b[32mb\x1b[0m", "a\x1b[2K\r\x1b[32mn1: b\x1b[0m"),
            ("plain \x1b[1mbold", "plain \x1b[1mbold"),
            ("cut \x1b[", "cut \x1b["),
        ] {
            let shown = relabel(line.as_bytes(), b"n1: ");
            assert_eq!(String::from_utf8_lossy(&shown), wanted, "{line:?}");
        }
        assert_eq!(&*relabel(b"a\rb", b""), b"a\rb");
    }
}
