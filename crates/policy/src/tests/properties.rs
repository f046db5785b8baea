//! No input makes the parser panic or hang; predicates match a plain evaluator.

use proptest::prelude::*;

use super::*;

/// Fragments that combine to almost valid policies.
fn piece() -> impl Strategy<Value = Vec<u8>> {
    let known = prop::sample::select(vec![
        "control:",
        "classes:",
        "files:",
        "copy:",
        "links:",
        "editfiles:",
        "admit:",
        "import:",
        "alerts:",
        "processes:",
        "filters:",
        "strategies:",
        "acl:",
        "methods:",
        "miscmounts:",
        "shellcommands:",
        "any::",
        "a.!b::",
        "(a|::",
        "x-y::",
        "\n",
        " ",
        "\t",
        "a = (",
        "(",
        ")",
        "{",
        "}",
        "\"",
        "'",
        "`",
        "\\",
        "\"x y\"",
        "->",
        "+>!",
        "mode=644",
        "r=inf",
        "=",
        "#",
        "#line 3 \"f\"\n",
        "$(a)",
        "${b",
        "$(",
        "$(a[$(b)])",
        "ExecResult(/x)",
        "A(k,\"v",
        "ReadList(",
        "/path",
        "AutoCreate",
        "Append \"x\"",
        "restart",
        ":",
        ",",
        "::",
        "\r\n",
        "x = ( \"$(x)$(x)\" )",
        "Split = ( : )",
        "domain = ( a.b.c )",
    ])
    .prop_map(|text| text.as_bytes().to_vec());
    prop_oneof![8 => known, 1 => prop::collection::vec(any::<u8>(), 0..6)]
}

fn check(bytes: Vec<u8>) {
    for phase in [Phase::Main, Phase::Server] {
        let mut world = Table::default();
        world.files.insert("p".into(), bytes.clone());
        match load(
            "p".into(),
            phase,
            &Options {
                any_section: true,
                ..Options::default()
            },
            host(),
            &mut world,
        ) {
            Ok(program) => {
                for rule in &program.rules {
                    let _ = program.context.holds(&rule.class);
                    let _ = program.context.iterate(rule.promiser.as_ref());
                }
            }
            Err(errors) => {
                for error in errors {
                    assert!(error.pos.line >= 1 && error.pos.col >= 1);
                    let _ = format_error(&error, true);
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn any_bytes_parse_or_give_errors(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        check(bytes);
    }

    #[test]
    fn any_tokens_parse_or_give_errors(pieces in prop::collection::vec(piece(), 0..40)) {
        check(pieces.concat());
    }

    #[test]
    fn expansion_always_ends(
        values in prop::collection::vec("[ab:$(){}\\[\\]v0-4\\\\]{0,24}", 5),
        text in "([$][(]v[0-4][)]|[a:$(){}]){0,12}",
    ) {
        let mut context = Context::default();
        for (number, value) in values.iter().enumerate() {
            context.set(format!("v{number}"), value.as_str());
        }
        let _ = context.expand(text.as_str().into());
        prop_assert!(context.iterate(text.as_str().into()).len() <= MAX_PRODUCTS);
    }

    #[test]
    fn predicates_match_a_plain_evaluator(tree in tree(), bits in 0u8..16) {
        let mut context = Context::default();
        for (bit, name) in NAMES.iter().enumerate() {
            if bits & (1 << bit) != 0 {
                context.define(name);
            }
        }
        let text = tree.text();
        let class = ClassExpr::parse(&text).unwrap();
        prop_assert_eq!(context.holds(&class), tree.value(bits), "{}", text);
    }

    #[test]
    fn any_predicate_parses_or_is_refused(text in prop::collection::vec(prop::sample::select(b"ab.|&!(),;-_\xff".to_vec()), 0..40)) {
        if let Ok(class) = ClassExpr::parse(&text) {
            let _ = Context::default().holds(&class);
        }
    }
}

static NAMES: [&str; 4] = ["a", "b", "c_1", "D"];

/// An expression tree that is printed with all its parentheses.
#[derive(Clone, Debug)]
enum Tree {
    Name(usize),
    Not(Box<Tree>),
    And(Vec<Tree>, bool),
    Or(Vec<Tree>),
}

impl Tree {
    fn text(&self) -> String {
        match self {
            Tree::Name(at) => NAMES[*at].into(),
            Tree::Not(inner) => format!("!{}", inner.bracketed()),
            Tree::And(terms, dot) => {
                terms
                    .iter()
                    .map(Tree::bracketed)
                    .collect::<Vec<_>>()
                    .join(if *dot { "." } else { "&" })
            }
            // An AND needs no parentheses, because it binds tighter.
            Tree::Or(terms) => terms.iter().map(Tree::text).collect::<Vec<_>>().join("|"),
        }
    }

    fn bracketed(&self) -> String {
        match self {
            Tree::Name(_) | Tree::Not(_) => self.text(),
            _ => format!("({})", self.text()),
        }
    }

    fn value(&self, bits: u8) -> bool {
        match self {
            Tree::Name(at) => bits & (1 << at) != 0,
            Tree::Not(inner) => !inner.value(bits),
            Tree::And(terms, _) => terms.iter().all(|term| term.value(bits)),
            Tree::Or(terms) => terms.iter().any(|term| term.value(bits)),
        }
    }
}

fn tree() -> impl Strategy<Value = Tree> {
    (0usize..4).prop_map(Tree::Name).prop_recursive(5, 40, 4, |inner| {
        prop_oneof![
            inner.clone().prop_map(|tree| Tree::Not(Box::new(tree))),
            (prop::collection::vec(inner.clone(), 1..4), any::<bool>()).prop_map(|(terms, dot)| Tree::And(terms, dot)),
            prop::collection::vec(inner, 1..4).prop_map(Tree::Or),
        ]
    })
}

#[test]
fn empty_term_makes_an_and_false() {
    let mut context = Context::default();
    context.define("a");
    let holds = |text: &str| context.holds(&ClassExpr::parse(text).unwrap());
    for text in ["a..any", "a&&any", ".a", "a.", "!", "a.!", "()", "!()", "!(!())"] {
        assert!(!holds(text), "{text}");
    }
    for text in ["a||nix", "|a", "a|", "!!a", "a..x|a", "((a))"] {
        assert!(holds(text), "{text}");
    }
    assert!(ClassExpr::parse("(".repeat(100_000)).is_err());
    assert!(holds(&"!".repeat(100_000)) == holds(""));
}

/// `benches/limits` times the same shapes.
#[test]
fn long_and_deep_input_is_handled() {
    for (head, word, count) in [
        ("files: ", "x ", 50_000),
        ("control: ", "a=(F( ", 20_000),
        ("control:\n", "a=(F(\n", 2_000),
        ("files: /x ", "a=\"b ", 50_000),
        ("files: ", "$(", 10_000),
        ("editfiles: ", "{ /x ", 50_000),
        ("control: a = ( ", "(", 100_000),
    ] {
        check((head.to_string() + &word.repeat(count)).into_bytes());
    }
}
