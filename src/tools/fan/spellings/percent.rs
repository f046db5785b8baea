//! Formats such as `x%s` and `%05d`, as ClusterShell takes them: one value, with flags, width and precision of printf(3).

/// What a format is filled with.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    Text(&'a str),
    Number(usize),
}

/// Puts the value in place of the conversion in `format`, which must have exactly one. The error says what is wrong with the format.
pub(crate) fn format(format: &str, value: Value<'_>) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = format;
    let mut conversions_found = 0;
    while let Some((before, after)) = rest.split_once('%') {
        out.push_str(before);
        if let Some(after) = after.strip_prefix('%') {
            out.push('%');
            rest = after;
            continue;
        }

        let end = after.find(|c: char| c.is_ascii_alphabetic());
        let Some(end) = end.filter(|&end| after[..end].bytes().all(|b| b"-+ #0123456789.".contains(&b))) else {
            return Err(format!("'%{after}' is not a conversion such as %s"));
        };

        let spec = &after[..end];
        let kind = &after[end..=end];
        let text = match (value, kind) {
            (Value::Text(text), "s") => text.to_string(),
            (Value::Number(number), "s" | "d" | "i" | "u") => number.to_string(),
            _ => return Err(format!("'%{spec}{kind}' does not match the type of the value")),
        };
        out.push_str(&padded(text, spec, kind != "s"));
        conversions_found += 1;
        rest = &after[end + 1..];
    }

    match conversions_found {
        1 => Ok(out + rest),
        _ => Err(format!(
            "'{format}' has {conversions_found} conversions, but must have exactly one"
        )),
    }
}

/// Applies flags, width and precision, which `spec` has as they stand between the `%` and the letter.
fn padded(mut text: String, spec: &str, is_number: bool) -> String {
    let digits = spec.trim_start_matches(['-', '+', ' ', '#', '0']);
    let flags = &spec[..spec.len() - digits.len()];
    let (width, precision) = digits.split_once('.').unwrap_or((digits, ""));
    // A huge width is a mistake in the format, and is limited so that it does not fill the memory.
    let width = width.parse().unwrap_or(0).min(1000);
    if let Ok(max_chars) = precision.parse::<usize>()
        && !is_number
    {
        text = text.chars().take(max_chars).collect();
    }

    if flags.contains('-') {
        format!("{text:<width$}")
    } else if flags.contains('0') && is_number {
        format!("{text:0>width$}")
    } else {
        format!("{text:>width$}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_take_one_value() {
        for (pattern, wanted) in [
            ("x%s", "xn1"),
            ("%%%s%%", "%n1%"),
            ("%5s|%%", "   n1|%"),
            ("%-5s|", "n1   |"),
            ("%.1s", "n"),
            ("%05s", "   n1"),
        ] {
            assert_eq!(format(pattern, Value::Text("n1")).unwrap(), wanted);
        }

        assert_eq!(format("%05d", Value::Number(7)).unwrap(), "00007");
        for wrong in ["x", "%s%s", "%", "%(a)s", "%d", "%é"] {
            assert!(format(wrong, Value::Text("n1")).is_err(), "{wrong}");
        }
    }
}
