//! The values of tokens.

use bstr::ByteSlice;
use serde_json::{Map, Number, Value};

use crate::text;

/// HP's manual spells this token in two ways: `share/doc/deviations.md`, "Slips of the manuals".
const SYNONYMS: [(&str, &str); 2] = [
    ("CFSERVD_DOMAIN_LIST", "CFSERVD_DOMAIN_LISTS"),
    ("CFSERVD_DOMAIN_LISTS", "CFSERVD_DOMAIN_LIST"),
];

/// Values by name; later ones win.
#[derive(Clone, Debug)]
pub struct Values {
    data: Value,
}

impl Default for Values {
    fn default() -> Self {
        Values {
            data: Value::Object(Map::new()),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    #[error("invalid token name '{0}'")]
    Name(String),
    #[error("expected a JSON object, found {0}")]
    NotObject(&'static str),
    #[error("line {0} is not valid UTF-8")]
    NotUtf8(usize),
    #[error(transparent)]
    Text(#[from] text::TextError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("{0}: found {1}")]
    LookAlike(serde_json::Error, text::LookAlike),
}

impl Values {
    /// Fails if the name is not valid for a token.
    pub fn set(&mut self, name: &str, value: impl Into<String>) -> Result<(), ValueError> {
        if name.is_empty() || name.chars().any(|c| c.is_whitespace() || c.is_control()) {
            return Err(ValueError::Name(name.into()));
        }
        if let Value::Object(map) = &mut self.data {
            map.insert(name.to_string(), Value::String(value.into()));
        }
        Ok(())
    }

    /// Adds all members of a JSON object; other types are an error.
    pub fn merge(&mut self, value: Value) -> Result<(), ValueError> {
        match (value, &mut self.data) {
            (Value::Object(new), Value::Object(map)) => {
                map.extend(new);
                Ok(())
            }
            (other, _) => Err(ValueError::NotObject(kind(&other))),
        }
    }

    /// All values, for handlebars.
    pub(super) fn data(&self) -> &Value {
        &self.data
    }

    /// The text of a token whose value is a string, a number, a Boolean, or a list of them, which is joined with commas. `None` if the
    /// token has no value. For any other type, the error names that type.
    pub(super) fn text(&self, name: &str) -> Option<Result<String, &'static str>> {
        let found = self.find(name).or_else(|| {
            let (_, other) = SYNONYMS.iter().find(|(one, _)| *one == name)?;
            self.find(other)
        })?;
        Some(text(found, true))
    }

    /// Finds a member by its full name, or by a dotted path into objects.
    fn find(&self, name: &str) -> Option<&Value> {
        self.data
            .get(name)
            .or_else(|| name.split('.').try_fold(&self.data, |value, part| value.get(part)))
    }
}

/// Parses a JSON file in any encoding that `text` reads. A number that would not be printed as it is written, such as `1.10`, becomes a
/// string.
pub fn parse_json(bytes: &[u8]) -> Result<Value, ValueError> {
    let json = text::read(bytes)?;
    if let Err(e) = json.to_str() {
        let line = json[..e.valid_up_to()].lines_with_terminator().count().max(1);
        return Err(ValueError::NotUtf8(line));
    }
    // The text is first parsed as it is, so that errors have the right columns. A look-alike character at that place is named.
    if let Err(e) = serde_json::from_slice::<Value>(&json) {
        let line = json
            .split(|b| *b == b'\n')
            .nth(e.line().saturating_sub(1))
            .unwrap_or_default();
        let from = e.column().saturating_sub(1).min(line.len());
        return Err(match text::look_alike(text::whole_chars(line, from, line.len())) {
            Some(found) => ValueError::LookAlike(e, found),
            None => e.into(),
        });
    }
    serde_json::from_slice(&with_written_numbers(&json)).map_err(ValueError::Json)
}

/// Valid JSON with quotes around the numbers that serde_json would not write back as they are.
fn with_written_numbers(json: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(json.len());
    let mut at = 0;
    while let Some(&byte) = json.get(at) {
        let rest = &json[at..];
        let length = match byte {
            b'"' => string_length(rest),
            b'-' | b'0'..=b'9' => {
                let in_number = |b: &&u8| matches!(b, b'-' | b'+' | b'.' | b'e' | b'E' | b'0'..=b'9');
                let length = rest.iter().take_while(in_number).count();
                let round_trips = serde_json::from_slice::<Number>(&rest[..length])
                    .is_ok_and(|number| number.to_string().as_bytes() == &rest[..length]);
                if !round_trips {
                    out.push(b'"');
                    out.extend_from_slice(&rest[..length]);
                    out.push(b'"');
                    at += length;
                    continue;
                }
                length
            }
            _ => 1,
        };
        out.extend_from_slice(&rest[..length]);
        at += length;
    }
    out
}

/// The length of the JSON string at the start of a text, with its quotes.
fn string_length(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = json.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    json.len()
}

fn text(value: &Value, allows_list: bool) -> Result<String, &'static str> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        Value::Array(items) if allows_list => {
            let parts: Result<Vec<String>, _> = items.iter().map(|item| text(item, false)).collect();
            Ok(parts?.join(","))
        }
        other => Err(kind(other)),
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a text",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_numbers_stay_as_written() {
        let json =
            "\u{feff}{\"A\": [1.10, 5, 1e3, -0.50, 12345678901234567890123], \"B\": \"1.10 \\\" 2.0\", \"C\": 2.5}\r\n";
        let mut values = Values::default();
        values.merge(parse_json(json.as_bytes()).unwrap()).unwrap();
        assert_eq!(
            values.text("A").unwrap().unwrap(),
            "1.10,5,1e3,-0.50,12345678901234567890123"
        );
        assert_eq!(values.text("B").unwrap().unwrap(), "1.10 \" 2.0");
        assert!(values.find("C").unwrap().is_number());
    }

    #[test]
    fn json_errors_name_look_alikes() {
        let error = parse_json("{\n  “A”: 1}".as_bytes()).unwrap_err().to_string();
        assert!(error.ends_with("found a typographic quote (U+201C)"), "{error}");
        let error = parse_json("{\"A\":\u{a0}1}".as_bytes()).unwrap_err().to_string();
        assert!(error.ends_with("found a no-break space (U+00A0)"), "{error}");
    }
}
