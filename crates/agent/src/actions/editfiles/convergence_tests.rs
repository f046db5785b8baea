//! Examples of edits that converge and that do not, and the property that no edit is called convergent wrongly.

use bstr::{BString, ByteSlice};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::tests::{MemoryFile, commands, go};
use super::*;
use dsau_policy::{EditCommand, Pos};

fn fixture() -> MemoryFile {
    let mut file = MemoryFile::default();
    file.classes.push("yes".into());
    for (name, content) in [("/items", "aa\n\nb\n"), ("/a", "a\nb b\n")] {
        file.files.insert(name.into(), content.into());
    }
    file.variables.insert("v".into(), "a:$(v)".into());
    file.variables.insert("n".into(), "\n".into());
    file
}

fn says(program: &str) -> bool {
    let any = ClassExpr::any();
    let commands = commands(program);
    let block = Block {
        class: &any,
        commands: &commands,
    };
    converges(&[block], &fixture())
}

#[test]
fn commands_of_one_direction_converge() {
    for program in [
        "",
        "AppendIfNoSuchLine \"a\" PrependIfNoSuchLine \"b\" AppendIfNoSuchLinesFromFile \"/items\"",
        "DeleteLinesMatching \"a.*\" DeleteLinesContaining \"b\" DeleteLinesNotStarting \"c\"",
        "SetCommentStart \"; \" CommentLinesMatching \"a.*\" CommentLinesContaining \"b\"",
        "ReplaceAll \"a\" With \"b\"",
        "SetLine \"a:b\" AppendIfNoLineMatching \"ThisLine\"",
        "ForEachLineIn \"/items\" AppendIfNoLineMatching \"ThisLine\" EndLoop",
        "BeginGroupIfNoSuchLine \"a\" Append \"a\" Append \"b\" EndGroup",
        "BeginGroupIfNoLineMatching \"x.*\" Prepend \"xy\" EndGroup AppendIfNoSuchLine \"z\"",
        "BeginGroupIfLineMatching \"x\" DeleteLinesMatching \"y\" EndGroup DeleteLinesMatching \"x\"",
        "SetLine \"a:b\" SplitOn \":\" ReplaceLinesMatchingField \"1\"",
        "FixEndOfLine \"dos\"",
        "DeleteToLineMatching \"b\"",
        "EditSplit \":\" AppendIfNoSuchLine \"a:b\"",
    ] {
        assert!(says(program), "{program}");
    }
}

/// Each has a content that the second run changes, so the rule is not stricter than necessary.
#[test]
fn repeated_commands_do_not_converge() {
    for (content, program) in [
        ("a\n", "Prepend \"a\""),
        ("a\n", "InsertLine \"a\""),
        ("a\n", "InsertFile \"/a\""),
        ("aa\n", "ReplaceFirst \"a\" With \"b\""),
        (
            "a\n",
            "BeginGroupIfLineContaining \"a\" ReplaceAll \"a\" With \"aa\" EndGroup",
        ),
        ("a\nb\nc\n", "DeleteNLines \"1\""),
        ("a\nb\nc\nb\nc\n", "EditSplit \":\" DeleteToLineMatching \"b:c\""),
        ("##a\n", "SetCommentStart \"#\" UnCommentLinesContaining \"a\""),
        ("##a\n", "SetCommentStart \"#\" UnCommentNLines \"1\""),
        ("##a\n", "SetCommentStart \"#\" UnCommentToLineMatching \".*\""),
        ("$(v)\n", "ExpandVariables"),
        ("a\n", "SetLine \"b\" AppendIfNoLineMatching \"c\""),
        ("", "AppendIfNoSuchLine \"a\" ReplaceAll \"a\" With \"b\""),
        (
            "",
            "BeginGroupIfLineMatching \"x\" AppendIfNoSuchLine \"y\" EndGroup AppendIfNoSuchLine \"x\"",
        ),
        (
            "x\ny\n",
            "BeginGroupIfNoLineMatching \"x\" DeleteLinesMatching \"y\" EndGroup DeleteLinesMatching \"x\"",
        ),
        (
            "a\n",
            "HashCommentLinesMatching \"%a\" PercentCommentLinesContaining \"a\"",
        ),
        ("x\nx\n", "LocateLineMatching \"x\" CommentNLines \"1\""),
        (
            "b\na\n",
            "AbortAtLineMatching \"b\" DeleteLinesMatching \"a\" UnsetAbort \"\" DeleteLinesMatching \"b\"",
        ),
        (
            "",
            "SetLine \"b\" BeginGroupIfNoSuchLine \"a\" SetLine \"a\" EndGroup AppendIfNoLineMatching \"ThisLine\"",
        ),
        ("", "BeginGroupIfNoSuchLine \"a\" Append \"b\" EndGroup"),
    ] {
        assert!(!says(program), "{program}");
        let (once, _) = go(&mut fixture(), content, program);
        let (twice, edited) = go(&mut fixture(), &once, program);
        assert!(edited.changed && once != twice, "{program} settled: {once:?}");
    }
}

#[test]
fn blank_sign_is_put_once() {
    let program = "SetCommentStart \"  \" CommentLinesContaining \"a\"";
    let (once, _) = go(&mut fixture(), "a\n", program);
    assert_eq!(once, "  a\n");
    assert_eq!(go(&mut fixture(), &once, program).0, once);
}

#[test]
fn text_of_several_lines_is_found_again() {
    for program in ["AppendIfNoSuchLine \"b\nc\"", "PrependIfNoSuchLine \"b\nc\""] {
        let (once, _) = go(&mut fixture(), "a\nb\n", &program.replace('\n', "$(n)"));
        let (twice, _) = go(&mut fixture(), &once, &program.replace('\n', "$(n)"));
        assert_eq!(once, twice);
        assert_eq!(once.lines().count(), 4);
    }
}

/// The new line matches as a whole, so the next run would replace it again.
#[test]
fn self_matching_replacement_is_refused() {
    let program = "ReplaceAll \"x|yz\" With \"y\"";
    let (once, edited) = go(&mut fixture(), "xz\n", program);
    assert!(edited.failed && once == "xz\n", "{once:?}");
    let (once, edited) = go(&mut fixture(), "any\n", "ReplaceAll \".*\" With \"y\"");
    assert!(!edited.failed && once == "y\n", "{once:?}");
}

/// A command with a suitable argument.
fn command() -> impl Strategy<Value = EditCommand> {
    let line = prop::sample::select(vec![
        "a", "b", "aa", "a b", "# a", "#", "", "a:b", ".*", "a.*", "[ab]", "(", "1", "2", "-1", "/items", "/a",
        "/none", "ThisLine", "yes", "dos", "$(v)", "x", "EOF",
    ]);
    (prop::sample::select(table::TABLE), line).prop_map(|((name, op), line)| {
        let arg = match op {
            table::Op::Setting(table::Setting::Backup) => "off",
            table::Op::Setting(table::Setting::EditMode) => "Binary",
            table::Op::Setting(table::Setting::Umask) => "022",
            table::Op::Setting(table::Setting::Recurse) => "inf",
            table::Op::Setting(table::Setting::IfElapsed | table::Setting::ExpireAfter) => "1",
            table::Op::Setting(_) => "on",
            _ => line,
        };

        let line = 1;
        let col = 1;
        EditCommand {
            name,
            arg: BString::from(arg),
            pos: Pos {
                file: "t".into(),
                line,
                col,
            },
        }
    })
}

fn run(content: &[u8], commands: &[EditCommand]) -> Edited {
    let any = ClassExpr::any();
    let blocks = [Block { class: &any, commands }];
    let mut file = fixture();
    let options = EditOptions::read(&blocks, &file, 0o077).unwrap();
    edit(BStr::new("/f"), content, &blocks, &options, &mut file)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn second_run_of_a_convergent_edit_changes_nothing(
        content in "((# ?|%)?[ab]{0,2}( b|:a)?\r?\n){0,6}",
        program in prop::collection::vec(command(), 1..5),
        keep in any::<bool>(),
    ) {
        let any = ClassExpr::any();
        let mut program = program;
        // Half of the edits are made convergent by leaving out the commands that are not.
        if keep {
            let mut kept: Vec<EditCommand> = Vec::new();
            for command in program {
                kept.push(command);
                if !converges(&[Block { class: &any, commands: &kept }], &fixture()) {
                    kept.pop();
                }
            }
            program = kept;
        }
        let once = run(content.as_bytes(), &program);
        if converges(&[Block { class: &any, commands: &program }], &fixture()) {
            let twice = run(&once.content, &program);
            prop_assert!(!twice.changed, "{:?} {:?}", program, once);
            prop_assert_eq!(twice.content, once.content);
        }
    }
}

/// How an editor saved a file: byte-order mark, end of each line, an umlaut of Latin-1, an end after the last line.
fn saved() -> impl Strategy<Value = Vec<u8>> {
    let line = prop::sample::select(vec!["a", "b", "a b", "M\u{fc}ller", "", "# a", "x"]);
    let lines = prop::collection::vec((line, any::<bool>()), 0..6);
    (lines, any::<bool>(), 0..3, any::<bool>()).prop_map(|(lines, mark, ends, closed)| {
        let mut file: Vec<u8> = if mark { b"\xef\xbb\xbf".to_vec() } else { Vec::new() };
        let last = lines.len();
        for (number, (line, crlf)) in lines.into_iter().enumerate() {
            file.extend(line.chars().map(|c| c as u8));
            if closed || number + 1 < last {
                let crlf = ends == 1 || ends == 2 && crlf;
                file.extend_from_slice(if crlf { b"\r\n" } else { b"\n" });
            }
        }
        file
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(2210), ..ProptestConfig::with_cases(4000) })]

    #[test]
    fn lines_that_an_edit_leaves_alone_keep_their_bytes(
        file in saved(),
        program in prop::collection::vec(prop::sample::select(vec![
            "AppendIfNoSuchLine \"new\"",
            "AppendIfNoSuchLine \"a b\"",
            "PrependIfNoSuchLine \"first\"",
            "DeleteLinesMatching \"a.*\"",
            "DeleteLinesContaining \"b\"",
            "DeleteLinesStarting \"#\"",
        ]), 1..4),
    ) {
        // Lines that are deleted may be added again.
        let adds = program[0].contains("IfNo");
        let program: Vec<&str> = program.into_iter().filter(|command| command.contains("IfNo") == adds).collect();
        let program = commands(&program.join("\n"));
        let once = run(&file, &program);
        let twice = run(&once.content, &program);
        prop_assert!(!twice.changed && twice.content == once.content, "{:?} {:?}", once, twice);
        let mark = b"\xef\xbb\xbf";
        prop_assert_eq!(file.starts_with(mark), once.content.starts_with(mark));
        let unmarked = |file: &[u8]| file.trim_prefix(mark).to_vec();
        let (file, new) = (unmarked(&file), unmarked(&once.content));
        let old: Vec<&[u8]> = file.split_inclusive(|byte| *byte == b'\n').collect();
        let mut left = old.iter();
        for line in new.split_inclusive(|byte| *byte == b'\n') {
            let bare = line.trim_end_with(|c| c == '\n' || c == '\r');
            if [&b"new"[..], b"a b", b"first"].contains(&bare) {
                continue;
            }
            // The end of the last line may be new.
            let same = |old: &&&[u8]| {
                **old == line || !old.ends_with(b"\n") && line.starts_with(old) && line[old.len()..].trim().is_empty()
            };
            prop_assert!(left.any(|old| same(&old)), "{:?} became {:?}", file.as_bstr(), once.content.as_bstr());
        }
    }
}

/// A command whose outcome does not depend on how the file is saved.
fn text_command() -> impl Strategy<Value = EditCommand> {
    command().prop_filter("about bytes", |command| {
        let op = table::TABLE.iter().find(|(name, _)| *name == command.name);
        let bytes = |op: &table::Op| {
            let script = matches!(op, table::Op::Whole(whole) if !matches!(whole, table::Whole::Expand));
            script || matches!(op, table::Op::Setting(table::Setting::EditMode))
        };
        op.is_some_and(|(_, op)| !bytes(op))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1968), ..ProptestConfig::with_cases(4000) })]

    #[test]
    fn saved_form_does_not_change_an_edit(
        lines in prop::collection::vec(prop::sample::select(vec!["a", "b", "a b", "Müller €", "", "# a", "x"]), 1..6),
        closed in any::<bool>(),
        program in prop::collection::vec(text_command(), 1..4),
    ) {
        // The first line end tells which one the file has.
        let text = format!("a\n{}{}", lines.join("\n"), if closed { "\n" } else { "" });
        let plain = run(text.as_bytes(), &program);
        let utf16 = |text: String, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        let forms: [(&str, &dyn Fn(&str) -> Vec<u8>); 4] = [
            ("mark", &|text| format!("\u{feff}{text}").into_bytes()),
            ("CRLF", &|text| text.replace('\n', "\r\n").into_bytes()),
            ("UTF-16LE", &|text| utf16(format!("\u{feff}{}", text.replace('\n', "\r\n")), u16::to_le_bytes)),
            ("UTF-16BE", &|text| utf16(format!("\u{feff}{text}"), u16::to_be_bytes)),
        ];
        for (name, save) in forms {
            let edited = run(&save(&text), &program);
            let wanted = save(plain.content.to_str().unwrap());
            prop_assert!(edited.content == wanted, "{name}, {program:?}: {:?}, not {:?}", edited.content.as_bstr(), wanted.as_bstr());
            prop_assert_eq!(edited.changed, plain.changed);
        }
    }
}
