//! Templates of golden files: handlebars with the types and helpers of `typed`, compiled once for any number of hosts.
//!
//! A golden file is a reference file that the master serves to its hosts. While it is compiled, its syntax tree is rewritten,
//! so that each value passes through a hidden helper that checks its type.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use handlebars::template::{HelperTemplate, Parameter, Subexpression, TemplateElement};
use handlebars::{Context, Handlebars, Path, PathSeg, Template};
use serde_json::Value;

use super::handlebars::{STACK_BYTES, engine, on_large_stack, render_error, syntax_error, text_of};
use super::typed::{self, Budget, Data};
use super::{Examined, TemplateError, Usage, partials};
use crate::text::{TextError, TextFormat};

/// Up to this depth of nesting, the stack of any thread is enough to render a template.
const SHALLOW: usize = 12;

pub struct GoldenTemplate {
    file: String,
    engine: Handlebars<'static>,
    format: TextFormat,
    /// The names that rendering and callers need. `usage` and `examined` are more detailed analyses for checks.
    uses: Uses,
    usage: Usage,
    examined: Examined,
    budget: Budget,
}

/// The names that a template uses, and how deep it is nested.
#[derive(Default)]
struct Uses {
    names: BTreeSet<String>,
    /// The names that follow `@root`.
    /// [`Data::to_json`] adds the host's values for them.
    rooted: BTreeSet<String>,
    /// The names in the arguments of helpers.
    arguments: BTreeSet<String>,
    /// The names of the host's values that conditions test, each with the line of its first test.
    conditions: BTreeMap<String, usize>,
    depth: usize,
}

/// Where an element is in the syntax tree.
#[derive(Clone, Copy, Default)]
struct Place {
    line: usize,
    depth: usize,
    /// Within `each`, `with` or a partial, where names need not be those of the host's values.
    is_nested: bool,
    /// Within what `if`, `unless`, `not`, `and` or `or` tests.
    is_condition: bool,
    /// Within the arguments of a helper.
    is_argument: bool,
}

impl GoldenTemplate {
    /// `file` is its name in messages.
    pub fn compile(file: &str, template: &[u8]) -> Result<Self, TemplateError> {
        let (format, text) = TextFormat::read_template(template).map_err(|error| text_error(file, &error))?;
        let text = text_of(file, &text)?;
        on_large_stack(file, || Self::of_text(file, text, format))
    }

    fn of_text(file: &str, text: &str, format: TextFormat) -> Result<Self, TemplateError> {
        let mut engine = engine();
        let budget = typed::register(&mut engine);
        let mut uses = Uses::default();
        let mut usage = Usage::default();
        let mut examined = Examined::default();
        // `uses` comes last, because it rewrites the tree, and the others must see it as it is written.
        let mut adapt = |template: &mut Template| {
            usage.add(file, template);
            examined.add(template);
            uses.template(template, Place::default())
        };
        partials::register(&mut engine, file, text, STACK_BYTES, &mut adapt)
            .map_err(|error| syntax_error(file, &error))?;

        Ok(GoldenTemplate {
            file: file.into(),
            engine,
            format,
            uses,
            usage,
            examined,
            budget,
        })
    }

    /// An error that concerns the whole template.
    pub fn error(&self, what: String) -> TemplateError {
        TemplateError::Bad {
            file: self.file.clone(),
            line: 1,
            column: 1,
            what: what.into(),
        }
    }

    pub fn file(&self) -> &str {
        &self.file
    }

    pub fn usage(&self) -> &Usage {
        &self.usage
    }

    pub fn examined(&self) -> &Examined {
        &self.examined
    }

    /// Every word that may name a value.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.uses.names.iter().map(String::as_str)
    }

    /// The names on which it may depend whether the template can be rendered; the others are only printed.
    pub fn arguments(&self) -> impl Iterator<Item = &str> {
        self.uses.arguments.iter().map(String::as_str)
    }

    /// The names of the host's values that conditions test, with their lines. A name without a value counts as false.
    pub fn conditions(&self) -> impl Iterator<Item = (&str, usize)> {
        self.uses.conditions.iter().map(|(name, line)| (name.as_str(), *line))
    }

    pub fn render(&self, data: &Data) -> Result<Vec<u8>, TemplateError> {
        let render = || {
            let context = Context::from(data.to_json(&self.uses.rooted));
            let mut out = Limited(Vec::new());
            self.budget.reset();
            partials::start();
            self.engine
                .render_with_context_to_write(&self.file, &context, &mut out)
                .map_err(|error| render_error(&self.file, &error))?;
            Ok(out.0)
        };
        let out = if self.uses.depth <= SHALLOW {
            render()?
        } else {
            on_large_stack(&self.file, render)?
        };
        self.format
            .write_rendered(&out)
            .map_err(|error| text_error(&self.file, &error))
    }
}

pub(super) fn text_error(file: &str, error: &TextError) -> TemplateError {
    TemplateError::Bad {
        file: file.to_string(),
        line: error.line(),
        column: 1,
        what: error.to_string().into(),
    }
}

/// An output buffer that fails when it gets too large.
struct Limited(Vec<u8>);

impl io::Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        typed::check_size(self.0.len() + bytes.len()).map_err(io::Error::other)?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Makes a parameter the argument of a helper: `x` becomes `(helper x)`.
fn pass_through(parameter: &mut Parameter, helper: &str) {
    let inner = std::mem::replace(parameter, Parameter::Literal(Value::Null));
    let call = Subexpression::new(Parameter::Name(helper.into()), vec![inner], Default::default());
    *parameter = Parameter::Subexpression(call);
}

/// Notes what a template uses, and passes each value through the helper that checks its type.
impl Uses {
    /// Walks the template, or the body of a block. `outer` is the place of the block.
    fn template(&mut self, template: &mut Template, outer: Place) {
        for (index, element) in template.elements.iter_mut().enumerate() {
            // The engine's mapping has the line and column of each element.
            let line = template.mapping.get(index).map_or(outer.line, |position| position.0);
            let place = Place { line, ..outer };
            match element {
                TemplateElement::Expression(tag) | TemplateElement::HtmlExpression(tag) => self.printed(tag, place),
                TemplateElement::HelperBlock(block) => {
                    self.call(block, place);
                    let place = Place {
                        depth: place.depth + 1,
                        ..place
                    };
                    if let Some(body) = &mut block.template {
                        let is_nested = place.is_nested || matches!(block.name.as_name(), Some("each" | "with"));
                        self.template(body, Place { is_nested, ..place });
                    }
                    if let Some(else_body) = &mut block.inverse {
                        self.template(else_body, place);
                    }
                }
                TemplateElement::PartialExpression(tag)
                | TemplateElement::PartialBlock(tag)
                | TemplateElement::DecoratorExpression(tag)
                | TemplateElement::DecoratorBlock(tag) => {
                    // A partial may include itself, so it needs the large stack.
                    let place = Place {
                        depth: SHALLOW + 1,
                        is_nested: true,
                        ..place
                    };
                    for parameter in tag.params.iter_mut().chain(tag.hash.values_mut()) {
                        self.parameter(parameter, place);
                    }
                    self.parameter(&mut tag.name, place);
                    if let Some(body) = &mut tag.template {
                        self.template(body, place);
                    }
                }
                _ => {}
            }
            self.depth = self.depth.max(place.depth);
        }
    }

    /// Rewrites a printed tag, so that its value becomes the argument of the helper [`typed::TEXT`].
    /// `{{x}}` becomes `{{TEXT x}}`, and `{{join x}}` becomes `{{TEXT (join x)}}`.
    fn printed(&mut self, tag: &mut HelperTemplate, place: Place) {
        let mut value = std::mem::replace(&mut tag.name, Parameter::Name(typed::TEXT.into()));
        if !tag.params.is_empty() || !tag.hash.is_empty() {
            let params = std::mem::take(&mut tag.params);
            let hash = std::mem::take(&mut tag.hash);
            value = Parameter::Subexpression(Subexpression::new(value, params, hash));
        }
        self.parameter(&mut value, place);
        tag.params = vec![value];
    }

    /// Walks the arguments of a helper, and then wraps those that need a check: `{{#if x}}` becomes `{{#if (TRUTH x)}}`.
    fn call(&mut self, call: &mut HelperTemplate, place: Place) {
        // The hidden helper that checks the arguments, and the number of arguments that it applies to. The `OPTIONAL` ones allow a
        // missing value: in a comparison within a condition, and in a loop that has an `else`.
        let check = match call.name.as_name().unwrap_or_default() {
            "if" | "unless" if !call.hash.contains_key("includeZero") => Some((typed::TRUTH, 1)),
            "not" | "and" | "or" => Some((typed::TRUTH, usize::MAX)),
            "eq" | "ne" if place.is_condition => Some((typed::OPTIONAL_OPERAND, 2)),
            "eq" | "ne" => Some((typed::OPERAND, 2)),
            "gt" | "gte" | "lt" | "lte" => Some((typed::NUMBER, 2)),
            "each" if call.inverse.is_some() => Some((typed::OPTIONAL_ELEMENTS, 1)),
            "each" => Some((typed::ELEMENTS, 1)),
            _ => None,
        };
        let place = Place {
            depth: place.depth + 1,
            is_argument: true,
            is_condition: place.is_condition || check.is_some_and(|(helper, _)| helper == typed::TRUTH),
            ..place
        };
        for parameter in call.params.iter_mut().chain(call.hash.values_mut()) {
            self.parameter(parameter, place);
        }
        if let (Some("lookup"), Some(index)) = (call.name.as_name(), call.params.get_mut(1)) {
            pass_through(index, typed::INDEX);
        }

        if let Some((helper, count)) = check {
            for parameter in call.params.iter_mut().take(count) {
                pass_through(parameter, helper);
            }
        }
    }

    fn parameter(&mut self, parameter: &mut Parameter, place: Place) {
        self.depth = self.depth.max(place.depth);
        match parameter {
            Parameter::Path(Path::Relative((segments, written))) => {
                let names = segments.iter().filter_map(|segment| match segment {
                    PathSeg::Named(name) => Some(name.to_string()),
                    _ => None,
                });
                // Outside `each`, `with` and partials, the first name of a path is that of a value of the host.
                if let Some(name) = names.clone().next()
                    && place.is_condition
                    && !place.is_nested
                {
                    self.conditions.entry(name).or_insert(place.line);
                }

                if place.is_argument {
                    self.arguments.extend(names.clone());
                }
                self.names.extend(names);

                // `@root.NAME` is redirected to the host's value, which an element may have replaced; see `Data::set_element`.
                if written.starts_with("@root")
                    && let Some(PathSeg::Named(name)) =
                        segments.iter_mut().find(|segment| matches!(segment, PathSeg::Named(_)))
                {
                    self.rooted.insert(name.to_string());
                    *name = format!("{}{name}", typed::OF_HOST).into();
                }
            }
            // A string may be the key of a `lookup`.
            Parameter::Literal(Value::String(name)) => {
                self.names.insert(name.clone());
            }
            Parameter::Subexpression(inner) => {
                if let TemplateElement::Expression(call) = inner.element.as_mut() {
                    self.call(call, place);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn render(text: &str) -> Result<String, String> {
        let mut data = Data::default();
        let values = json!({"port": 80, "tls": true, "word": "No", "names": ["a", "b"], "none": [], "text": "x\n\ny",
            "sites": {"shop": {"name": "s", "aliases": ["w"]}}, "first": 1});
        for (name, value) in values.as_object().unwrap() {
            data.set(name, value.clone());
        }
        data.set_variable("servers", "p:q".into(), vec!["p".into(), "q".into()]);
        data.set_variable("n", "10".into(), vec!["10".into()]);
        data.set(
            "ratios",
            json!([typed::decimal("1.10"), typed::decimal("+1e3"), typed::decimal("inf")]),
        );
        data.set("by_ratio", json!({"1.10": "x"}));
        data.set("many", json!(vec!["e"; 10_000]));
        data.set_unknown("ipv4");
        GoldenTemplate::compile("t", text.as_bytes())
            .and_then(|template| template.render(&data))
            .map(|out| String::from_utf8(out).unwrap())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn values_keep_their_types() {
        for (text, expected) in [
            (
                "{{#each servers}}{{this}},{{/each}} {{servers}} {{len servers}}",
                "p,q, p:q 2",
            ),
            ("{{#if word}}y{{else if (not word)}}n{{/if}}{{#if absent}}y{{/if}}", "n"),
            (
                "{{eq n 10}} {{ne port \"80\"}} {{#if (eq absent 1)}}y{{/if}}",
                "true false ",
            ),
            (
                "{{#each sites}}{{@key}} {{#each aliases}}{{this}}.{{../name}}:{{@root.port}}{{/each}}{{/each}}",
                "shop w.s:80",
            ),
            (
                "{{#each names as |name|}}{{name}}{{../port}}{{/each}}{{#each none}}{{else}}-{{/each}}",
                "a80b80-",
            ),
            (
                "{{default absent 1}} {{default port 1}} {{first names}} {{first}} {{join sites \",\"}}",
                "1 80 a 1 shop",
            ),
            (
                "{{join names}}|{{indent text 2}}|{{json names}}|{{join (default absent none)}}",
                "a b|x\n\n  y|[\"a\",\"b\"]|",
            ),
            (
                "  {{#each names}}\n  - {{this}}\n  {{/each}}\n{{ipv4.eth0}}",
                "  - a\n  - b\n<ipv4.eth0>",
            ),
        ] {
            assert_eq!(render(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn wrong_type_is_an_error_with_its_place() {
        for (text, expected) in [
            ("\n {{names}}", "t:2:2: {{names}} is a list"),
            ("{{lookup sites \"shop\"}}", "is a table"),
            ("{{#each port}}{{/each}}", "{{port}} is a number, not a list"),
            ("{{#each word}}{{else}}{{/each}}", "{{word}} is a string, not a list"),
            ("{{#each absent}}{{/each}}", "no value for {{absent}}"),
            ("{{#each sites}}{{#if tls}}{{/if}}{{/each}}", "@root.tls"),
            ("{{#each sites}}{{default port 1}}{{/each}}", "@root.port"),
            ("{{first none}}", "{{none}} is empty"),
            ("{{json absent}}", "no value for {{absent}}"),
            ("{{#if tls}}", "t:1:"),
        ] {
            let error = render(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn decimals_are_printed_as_written() {
        assert_eq!(render("{{#first ratios}}{{/first}}").unwrap(), "1.10");
        let text = "{{json ratios}} {{join ratios}} {{json (first ratios)}} {{eq ratios.0 '1.10'}} {{gt ratios.0 1}} {{lookup by_ratio ratios.0}}";
        assert_eq!(
            render(text).unwrap(),
            r#"[1.10,1e3,"inf"] 1.10 +1e3 inf 1.10 true true x"#
        );
    }

    #[test]
    fn versions_are_ordered_by_their_numbers() {
        for call in [
            "gt '10.2.1' '9.6.0'",
            "gte ratios.0 '1.9'",
            "eq 15 'v15.0'",
            "lt '6.1.0-18-amd64' '6.1.0-20'",
            "lt '9.0p1' '9.1'",
            "lt '2~rc1' '2.0'",
            "lte '1.2-3' '1.2'",
        ] {
            assert_eq!(render(&format!("{{{{version_{call}}}}}")).unwrap(), "true", "{call}");
        }

        assert_eq!(
            render("{{contains_text '[relay]:465' ':465'}} {{contains_text '' 'a'}}").unwrap(),
            "true false"
        );
        assert!(
            render("{{version_gt 'latest' 1}}")
                .unwrap_err()
                .contains("two versions")
        );
    }

    #[test]
    fn helpers_compute() {
        for (call, expected) in [
            ("add port n 1", "91"),
            ("sub 1 port", "-79"),
            ("div port 3", "26"),
            ("div 7 -2", "-4"),
            ("div 0.3 0.1", "3"),
            ("mul port 0.25", "20"),
            ("add 0.1 0.2", "0.3"),
            ("floor (mul 7 ratios.0)", "7"),
            ("max 2 (min port 16)", "16"),
            ("ceil 1.2", "2"),
            ("round 2.5", "3"),
            ("mod -7 3", "2"),
            ("upper (trim ' ä b ')", "Ä B"),
            ("lower 'AB'", "ab"),
            ("replace 'a.b.c' '.' '_'", "a_b_c"),
            ("url_encode 'a/b+ é~'", "a%2Fb%2B%20%C3%A9~"),
            ("base64 'ab'", "YWI="),
            ("contains ratios 'none'", "false"),
            ("contains ratios ratios.0", "true"),
            ("mul 4294967297 1024", "4398046512128"),
            ("mul ipv4.eth0 2", typed::UNKNOWN_TEXT),
        ] {
            assert_eq!(render(&format!("{{{{{call}}}}}")).unwrap(), expected, "{call}");
        }

        for (call, expected) in [
            ("div port 0", "division by zero"),
            ("add word 1", "add needs a number, but {{word}} is a string"),
            ("add absent 1", "no value for {{absent}}"),
            ("add 1", "needs another argument"),
            ("mul 9223372036854775807 2", "out of range"),
            // Without arguments, these words are names of values.
            ("max", "no value for {{max}}"),
        ] {
            let error = render(&format!("{{{{{call}}}}}")).unwrap_err();
            assert!(error.contains(expected), "{call}: {error}");
        }
    }

    #[test]
    fn nested_helpers_are_limited() {
        let large = "(join many (indent text 1000))";
        let held = format!("{{{{#if {}}}}}{{{{/if}}}}", [large; 30].join(" "));
        for text in [
            "{{len (join many (join many))}}",
            r"{{len (indent (join many 'a\nb\nc\nd\ne\nf\ng\nh\n') 1000)}}",
            &held,
        ] {
            assert!(render(text).unwrap_err().contains("MiB"), "{text}");
        }
    }

    /// The table in cfvalues(5).
    #[test]
    fn braces_and_backslashes_can_be_written() {
        for (text, expected) in [
            (r"\{{port}}", "{{port}}"),
            (r"CORP\\{{port}}", r"CORP\80"),
            (r"\\\{{port}}", r"\\80"),
            ("${ {{~port~}} }", "${80}"),
            ("{{{{raw}}}}{{a}} {% b %}{{{{/raw}}}}", "{{a}} {% b %}"),
        ] {
            assert_eq!(render(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn loops_are_limited() {
        let text = "{{#each @root.names}}".repeat(40) + &"{{/each}}".repeat(40);
        assert!(render(&text).unwrap_err().contains("loops"));
    }
}
