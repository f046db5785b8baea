//! Templates with `<%TOKEN%>` or handlebars: crender(1).
//!
//! `<%%` stands for a literal `<%`. A token without a value is an error, which names all of them.
//!
//! | file | owns |
//! |---|---|
//! | `blocks` | counts how deep a handlebars template is nested |
//! | `conditions` | the blocks `if`, `unless` and `with` |
//! | `leniency` | superfluous `../`, and `elseif` |
//! | `handlebars` | renders handlebars |
//! | `golden`, `typed` | the templates of golden files; their data and helpers |
//! | `arithmetic` | the numbers of the helpers that compute |
//! | `usage`, `mistakes` | for checks: the values that a golden template reads; the words that handlebars would ignore |
//! | `examined` | for checks: the values whose text can make a golden template fail |
//! | `partials` | counts how deep handlebars partials include each other |
//! | `scan` | splits a template into text and tokens |
//! | `values` | the values of tokens |

mod arithmetic;
mod blocks;
mod conditions;
mod examined;
mod golden;
mod handlebars;
mod leniency;
mod mistakes;
mod partials;
mod scan;
mod texts;
mod typed;
mod usage;
mod values;

pub use examined::{Examined, MAX_TYPICAL_OUTPUT, is_typical};
pub use golden::GoldenTemplate;
pub use mistakes::{Mistake, is_helper, mistakes_in_text};
pub use typed::{Data, UNKNOWN_TEXT, decimal, is_true};
pub use usage::{Access, Comparison, Operand, Step, Usage};
pub use values::{Values, parse_json};

use crate::text::{TextError, TextFormat};
use scan::Part;

/// The largest template in bytes.
pub const MAX_BYTES: u64 = 16 << 20;

/// The syntax of a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// `<%TOKEN%>`.
    Tokens,
    /// Handlebars, strict, nothing escaped.
    Handlebars,
}

/// A token without a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    /// The name in `<%NAME%>`.
    pub token: String,
    /// Counted from 1.
    pub line: usize,
    /// In bytes, counted from 1.
    pub column: usize,
}

/// Why a template was not rendered.
#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    /// Tokens without a value.
    #[error("{}", list(.file, .missing))]
    Missing {
        /// The template as messages name it.
        file: String,
        /// All of them in order.
        missing: Vec<Missing>,
    },
    /// A syntax error, or a value of the wrong type.
    #[error("{file}:{line}:{column}: {what}")]
    Bad {
        /// The template as messages name it.
        file: String,
        /// Counted from 1.
        line: usize,
        /// In bytes, counted from 1.
        column: usize,
        /// One clause.
        what: Cause,
    },
}

/// What is wrong at one place of a template.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// A name in a handlebars template has no value.
    #[error("no value for {{{{{0}}}}}")]
    NoValue(String),
    /// The text does not fit the grammar of handlebars.
    #[error("{0}")]
    Syntax(String),
    /// An operand of arithmetic is no number.
    #[error("{0}")]
    NoNumber(String),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl From<String> for Cause {
    fn from(text: String) -> Cause {
        Cause::Other(text)
    }
}

fn list(file: &str, missing: &[Missing]) -> String {
    let lines: Vec<String> = missing
        .iter()
        .map(|m| format!("{file}:{}:{}: no value for <%{}%>", m.line, m.column, m.token))
        .collect();
    lines.join("\n")
}

/// Renders a template. `file` is its name in messages. Handlebars reports only the first missing value. A UTF-16 template gives
/// UTF-16; others are copied byte for byte.
pub fn render(language: Language, file: &str, template: &[u8], values: &Values) -> Result<Vec<u8>, TemplateError> {
    let bad = |error: TextError| golden::text_error(file, &error);
    let (format, text) = TextFormat::read_template(template).map_err(bad)?;
    let output = match language {
        Language::Tokens => render_tokens(file, &text, values)?,
        Language::Handlebars => handlebars::render(file, &text, values)?,
    };
    format.write_rendered(&output).map_err(bad)
}

/// The tokens of a template in order, without duplicates.
pub fn tokens(file: &str, template: &[u8]) -> Result<Vec<String>, TemplateError> {
    let mut names: Vec<String> = Vec::new();
    for piece in scan::pieces(file, template)? {
        if let Part::Token { name, .. } = piece
            && !names.iter().any(|known| known == name)
        {
            names.push(name.to_string());
        }
    }
    Ok(names)
}

fn render_tokens(file: &str, template: &[u8], values: &Values) -> Result<Vec<u8>, TemplateError> {
    let mut out = Vec::with_capacity(template.len());
    let mut missing = Vec::new();
    for piece in scan::pieces(file, template)? {
        match piece {
            Part::Text(text) => out.extend_from_slice(text),
            Part::Token { name, line, column } => match values.text(name) {
                Some(Ok(text)) => out.extend_from_slice(text.as_bytes()),
                Some(Err(kind)) => {
                    return Err(TemplateError::Bad {
                        file: file.to_string(),
                        line,
                        column,
                        what: format!("the value of <%{name}%> is {kind}; expected a string or a list of strings")
                            .into(),
                    });
                }
                None => missing.push(Missing {
                    token: name.to_string(),
                    line,
                    column,
                }),
            },
        }
    }

    if missing.is_empty() {
        Ok(out)
    } else {
        Err(TemplateError::Missing {
            file: file.to_string(),
            missing,
        })
    }
}

#[cfg(test)]
mod tests {
    use bstr::ByteSlice;

    use super::*;
    use proptest::prelude::*;

    fn values(pairs: &[(&str, &str)]) -> Values {
        let mut values = Values::default();
        for (name, value) in pairs {
            values.set(name, *value).unwrap();
        }
        values
    }

    fn tokens_of(text: &str, values: &Values) -> Result<String, String> {
        render(Language::Tokens, "t", text.as_bytes(), values)
            .map(|bytes| String::from_utf8(bytes).unwrap())
            .map_err(|e| e.to_string())
    }

    #[test]
    fn only_tokens_are_replaced() {
        let values = values(&[("POLICYHOST_NAME", "m.example.com")]);
        let out = render(
            Language::Tokens,
            "t",
            b"policyhost = ( \"<%POLICYHOST_NAME%>\" )\n\xff % > <\n",
            &values,
        )
        .unwrap();
        assert_eq!(out, b"policyhost = ( \"m.example.com\" )\n\xff % > <\n");
    }

    #[test]
    fn all_missing_tokens_are_reported() {
        let error = tokens_of("a <%ONE%>\n<%TWO%> <%ONE%>\n", &Values::default()).unwrap_err();
        assert_eq!(
            error,
            "t:1:3: no value for <%ONE%>\nt:2:1: no value for <%TWO%>\nt:2:9: no value for <%ONE%>"
        );
    }

    #[test]
    fn domain_list_has_two_spellings() {
        let singular = values(&[("CFSERVD_DOMAIN_LIST", "*.a")]);
        let plural = values(&[("CFSERVD_DOMAIN_LISTS", "*.a")]);
        for template in ["<%CFSERVD_DOMAIN_LIST%>", "<%CFSERVD_DOMAIN_LISTS%>"] {
            assert_eq!(tokens_of(template, &singular).unwrap(), "*.a");
            assert_eq!(tokens_of(template, &plural).unwrap(), "*.a");
        }
    }

    #[test]
    fn malformed_token_is_an_error() {
        let error = tokens_of("x\n <%NAME", &Values::default()).unwrap_err();
        assert_eq!(error, "t:2:2: this '<%' has no '%>'; write '<%%' for a plain '<%'");
        let error = tokens_of("<%a b%>", &Values::default()).unwrap_err();
        assert_eq!(error, "t:1:1: invalid token name 'a b'; write '<%%' for a plain '<%'");
    }

    #[test]
    fn doubled_percent_is_literal() {
        assert_eq!(tokens_of("<%%X%>", &Values::default()).unwrap(), "<%X%>");
    }

    #[test]
    fn values_are_not_expanded_again() {
        let values = values(&[("A", "<%B%>")]);
        assert_eq!(tokens_of("<%A%>", &values).unwrap(), "<%B%>");
    }

    #[test]
    fn handlebars_is_strict_and_unescaped() {
        let mut values = Values::default();
        values
            .merge(serde_json::json!({"hosts": ["a&b", "c"], "n": {"x": 1}}))
            .unwrap();
        let go = |text: &str| {
            render(Language::Handlebars, "t.hbs", text.as_bytes(), &values)
                .map(|b| String::from_utf8(b).unwrap())
                .map_err(|e| e.to_string())
        };
        assert_eq!(go("{{#each hosts}}{{this}};{{/each}}{{n.x}}").unwrap(), "a&b;c;1");
        assert_eq!(go("x\n  {{gone}}").unwrap_err(), "t.hbs:2:3: no value for {{gone}}");
        assert!(go("{{#each").unwrap_err().starts_with("t.hbs:1:"));
    }

    #[test]
    fn conditions_and_levels() {
        let json = serde_json::json!({"a": "x", "zero": 0, "empty": {}, "list": ["p", "q"]});
        let mut values = Values::default();
        values.merge(json.clone()).unwrap();
        let mut data = Data::default();
        for (name, value) in json.as_object().unwrap() {
            data.set(name, value.clone());
        }

        for (text, expected) in [
            ("{{#if empty}}y{{else}}n{{/if}}{{#unless empty}}n{{/unless}}", "nn"),
            (
                "{{#with empty}}y{{else}}n{{/with}}{{#with zero}}y{{else}}n{{/with}}",
                "nn",
            ),
            (
                "{{#each list}}{{#with this}}{{../../a}}{{@index}}{{/with}}{{/each}}",
                "x0x1",
            ),
            ("{{#with list as |l|}}{{l.[1]}}{{/with}}", "q"),
            ("{{#if ../a}}{{../a}}{{/if}}{{#if (eq ../a 'x')}}y{{/if}}", "xy"),
            (
                "{{#each list}}{{../a}}{{/each}}{{#each empty}}{{else}}{{../a}}{{/each}}",
                "xxx",
            ),
            (
                "{{#each list as |e|}}{{#each ../list}}{{../e}}{{/each}}{{this.e}}{{/each}}",
                "pppqqq",
            ),
        ] {
            let plain = render(Language::Handlebars, "t", text.as_bytes(), &values);
            assert_eq!(plain.unwrap().as_bstr(), expected, "{text}");
            let golden = GoldenTemplate::compile("t", text.as_bytes()).unwrap().render(&data);
            assert_eq!(golden.unwrap().as_bstr(), expected, "{text}");
        }

        let error = render(Language::Handlebars, "t", b"{{#if zero}}\n{{elseif a}}{{/if}}", &values).unwrap_err();
        assert_eq!(
            error.to_string(),
            "t:2:1: invalid handlebars syntax: write 'else if' as two words"
        );
    }

    #[test]
    fn key_in_a_list_is_that_of_the_rule() {
        let mut data = Data::default();
        data.set_element("sites", Some("shop"), serde_json::json!({"aliases": ["www"]}));
        let template = GoldenTemplate::compile("t", b"{{#each aliases}}{{this}}.{{@key}}{{/each}}").unwrap();
        assert_eq!(template.render(&data).unwrap(), b"www.shop");
    }

    #[test]
    fn large_handlebars_template_has_right_lines() {
        let values = values(&[("a", "x")]);
        let go = |text: &str| {
            render(Language::Handlebars, "t", text.as_bytes(), &values)
                .map(|bytes| String::from_utf8(bytes).unwrap())
                .map_err(|e| e.to_string())
        };
        let part = "{{#if a}}\n  {{a}}\n{{else}}\n  no\n{{/if}}\n{{!-- {{#if --}}\n{{a}} ~\n  {{~a~}}  \n\n{{a}}\n";
        let expected = go(part).unwrap();
        assert_eq!(go(&part.repeat(500)).unwrap(), expected.repeat(500));
        let error = go(&format!("{}{{{{b}}}}\n", part.repeat(500))).unwrap_err();
        assert_eq!(error, "t:5001:1: no value for {{b}}");
        let error = go(&format!("{}{{{{/if}}}}\n", part.repeat(500))).unwrap_err();
        assert!(error.starts_with("t:5001:"), "{error}");
    }

    #[test]
    fn deep_nesting_is_an_error_and_no_crash() {
        let values = values(&[("a", "x")]);
        let nested = |depth: usize| {
            let text = format!("{}{{{{a}}}}{}", "{{#if a}}".repeat(depth), "{{/if}}".repeat(depth));
            render(Language::Handlebars, "t", text.as_bytes(), &values).map_err(|e| e.to_string())
        };
        assert_eq!(nested(blocks::MAX_DEPTH).unwrap(), b"x");
        assert_eq!(
            nested(blocks::MAX_DEPTH + 1).unwrap_err(),
            "t:1:9001: blocks are nested more than 1000 deep"
        );
        let chain = format!("{{{{#if b}}}}{}{{{{/if}}}}", "{{else if b}}".repeat(5000));
        let error = render(Language::Handlebars, "t", chain.as_bytes(), &values).unwrap_err();
        assert!(error.to_string().ends_with("deep"), "{error}");
    }

    #[test]
    fn endless_partials_are_an_error_and_no_crash() {
        let mut values = values(&[("a", "x")]);
        let data =
            r#"{"name": "r", "kids": [{"name": "s", "kids": [{"name": "t", "kids": []}]}, {"name": "u", "kids": []}]}"#;
        values.merge(parse_json(data.as_bytes()).unwrap()).unwrap();
        values
            .merge(serde_json::json!({"many": vec![serde_json::json!({"a": "x"}); 1500]}))
            .unwrap();

        let go = |text: &str| {
            render(Language::Handlebars, "t", text.as_bytes(), &values)
                .map(|bytes| String::from_utf8(bytes).unwrap())
                .map_err(|e| e.to_string())
        };
        let tree = "{{#*inline \"node\"}}{{name}}({{#each kids}}{{> node}}{{/each}}){{/inline}}";
        assert_eq!(go(&format!("{tree}{{{{> node}}}}")).unwrap(), "r(s(t())u())");

        let many = "{{#*inline \"leaf\"}}{{a}}{{/inline}}{{#each many}}{{> leaf}}{{/each}}";
        assert_eq!(go(many).unwrap(), "x".repeat(1500));
        let deep = "{{#if a}}".repeat(900) + "{{> two}}" + &"{{/if}}".repeat(900);
        for one in [
            "\n{{> two}}",
            "{{#if a}}{{> two}}{{/if}}",
            "{{#> two}}{{a}}{{/two}}",
            &deep,
        ] {
            let text = format!(
                "{{{{#*inline \"one\"}}}}{one}{{{{/inline}}}}{{{{#*inline \"two\"}}}}{{{{> one}}}}{{{{/inline}}}}\n{{{{> one}}}}"
            );
            let error = go(&text).unwrap_err();
            assert!(error.ends_with("partials are nested more than 1000 deep"), "{error}");
        }

        assert_eq!(
            go("{{#*inline \"p\"}}\n {{gone}}{{/inline}}{{> p}}").unwrap_err(),
            "t:2:2: no value for {{gone}}"
        );
    }

    #[test]
    fn mark_is_no_part_of_the_first_line() {
        let template = "\u{feff}{{! comment }}\r\nline\n".as_bytes();
        let expected = "\u{feff}line\n".as_bytes();
        assert_eq!(
            render(Language::Handlebars, "t", template, &Values::default()).unwrap(),
            expected
        );
        let golden = GoldenTemplate::compile("t", template).unwrap();
        assert_eq!(golden.render(&Data::default()).unwrap(), expected);
    }

    #[test]
    fn utf16_template_stays_utf16() {
        let utf16 = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_be_bytes).collect() };
        let values = values(&[("A", "ü\nx")]);
        for language in [Language::Tokens, Language::Handlebars] {
            let token = if language == Language::Tokens { "<%A%>" } else { "{{A}}" };
            let out = render(language, "t", &utf16(&format!("\u{feff}a {token}\r\n")), &values).unwrap();
            assert_eq!(out, utf16("\u{feff}a ü\r\nx\r\n"));
        }
    }

    #[test]
    fn lists_are_joined_with_commas() {
        let mut values = Values::default();
        values
            .merge(serde_json::json!({"D": ["*.a", "*.b"], "O": {"x": 1}}))
            .unwrap();
        assert_eq!(tokens_of("<%D%>", &values).unwrap(), "*.a,*.b");
        assert!(tokens_of("<%O%>", &values).unwrap_err().contains("is an object"));
    }

    proptest! {
        #[test]
        fn text_without_tokens_is_unchanged(text in "[^<\0]{0,80}") {
            prop_assert_eq!(tokens_of(&text, &Values::default()).unwrap(), text);
        }

        #[test]
        fn render_accepts_any_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..120)) {
            let _ = render(Language::Tokens, "t", &bytes, &Values::default());
            let _ = render(Language::Handlebars, "t", &bytes, &Values::default());
        }
    }
}
