use bstr::ByteSlice;
use proptest::prelude::*;

use super::*;

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

#[test]
fn saved_forms_have_the_same_text() {
    let text = "web1\nwéb2 €\n";
    let windows = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{windows}");
    for (form, bytes) in [
        ("plain", text.as_bytes().to_vec()),
        ("CRLF", windows.as_bytes().to_vec()),
        ("CR CR LF", text.replace('\n', "\r\r\n").into_bytes()),
        ("both line ends", text.replacen('\n', "\r\n", 1).into_bytes()),
        ("mark", marked.as_bytes().to_vec()),
        ("UTF-16LE", utf16(&marked, u16::to_le_bytes)),
        ("UTF-16BE", utf16(&marked, u16::to_be_bytes)),
    ] {
        assert_eq!(read(&bytes).unwrap().as_ref(), text.as_bytes(), "{form}");
    }
}

#[test]
fn unicode_line_breaks_end_lines() {
    let text = "# all\u{2028}web1\u{2029}ü\u{85}x\u{a0}y\r\n";
    assert_eq!(
        read_lines(text.as_bytes()).unwrap().as_bstr(),
        "# all\nweb1\nü\nx\u{a0}y\n"
    );
}

#[test]
fn damaged_utf16_is_an_error_with_its_line() {
    let mut bytes = utf16("\u{feff}one\ntwo\n", u16::to_le_bytes);
    bytes.extend_from_slice(b"x");
    assert_eq!(read(&bytes), Err(TextError::Utf16 { line: 3 }));
}

#[test]
fn nul_bytes_are_refused() {
    for bytes in [
        &b"a\0\n\0"[..],
        b"\0a\0\n",
        b"\xff\xfe\0\0a\0\0\0",
        b"\0\0\xfe\xff\0\0\0a",
    ] {
        assert_eq!(read(bytes), Err(TextError::Nul { line: 1 }));
        assert_eq!(TextFormat::read(bytes), Err(TextError::Nul { line: 1 }));
    }
    assert_eq!(read(b"a\r\nb\r\n\x1a\0\0"), Err(TextError::Nul { line: 3 }));
}

#[test]
fn cr_line_ends_are_refused() {
    for bytes in [
        b"# all\rweb1\r".to_vec(),
        utf16("\u{feff}# all\rweb1", u16::to_le_bytes),
    ] {
        assert_eq!(read(&bytes), Err(TextError::CrLineEnds));
        assert_eq!(TextFormat::read(&bytes), Err(TextError::CrLineEnds));
        assert!(TextFormat::decode(&bytes).is_ok());
    }
    assert_eq!(read(b"# all\rweb1\rweb2\n"), Err(TextError::CrLineEnds));
}

#[test]
fn other_carriage_returns_are_no_error() {
    assert_eq!(read(b"one line\r").unwrap().as_bstr(), "one line");
    assert_eq!(read(b"a\n'\r'\n").unwrap().as_bstr(), "a\n'\r'\n");
    assert_eq!(TextFormat::read(b"1%\r2%\n").unwrap().1.as_bstr(), "1%\r2%\n");
}

#[test]
fn added_line_ends_as_most_lines_do() {
    let added = |bytes: &[u8]| {
        let (format, text) = TextFormat::read(bytes).unwrap();
        let text = [&text, b"new".as_slice(), format.line_end().as_bytes()].concat();
        String::from_utf8(format.write(&text).unwrap()).unwrap()
    };
    assert_eq!(added(b"a\r\nb\r\n"), "a\r\nb\r\nnew\r\n");
    assert_eq!(added(b"a\r\nb\nc\r\n"), "a\r\nb\nc\r\nnew\r\n");
    assert_eq!(added(b"a\r\nb\nc\n"), "a\r\nb\nc\nnew\n");
    assert_eq!(added(b""), "new\n");
}

#[test]
fn plain_text_is_what_its_author_sees() {
    assert_eq!(
        plain("web1\u{a0}web\u{200b}2\u{3000}n[1\u{2013}3]").unwrap(),
        "web1 web2 n[1-3]"
    );
    assert_eq!(plain("Größe 5 €").unwrap(), "Größe 5 €");
    assert_eq!(
        plain("a \u{201e}b\u{201c}").unwrap_err().to_string(),
        "a typographic quote (U+201E)"
    );
    assert_eq!(plain("\u{2014}all").unwrap_err().ascii(), Some('-'));
}

#[test]
fn messages_name_what_nobody_sees() {
    assert_eq!(visible("a\u{a0}b\tü\u{202e}".as_bytes()), "a<U+00A0>b<U+0009>ü<U+202E>");
    assert_eq!(visible(b"\x93x\x94"), "<0x93>x<0x94>");
    assert_eq!(
        hint("ü a\u{ad}b".as_bytes()).unwrap(),
        "it contains a soft hyphen (U+00AD)"
    );
    assert_eq!(
        hint(b"\xfc \x93").unwrap(),
        "it contains a typographic quote (U+201C, byte 0x93 of Windows-1252)"
    );
    assert_eq!(hint("ü".as_bytes()), None);
}

#[test]
fn only_blanks_are_replaced() {
    assert_eq!(blanks("a\u{a0}=\u{200b} “ü–à”".as_bytes()).as_bstr(), "a = “ü–à”");
    assert_eq!(blanks(b"a\xa0\xe0").as_bstr(), b"a \xe0".as_bstr());
}

#[test]
fn shortened_text_has_whole_characters() {
    let text = "aüb€c".as_bytes();
    for (from, to, wanted) in [
        (0, 2, "a"),
        (2, 4, "b"),
        (1, 6, "üb"),
        (0, 99, "aüb€c"),
        (5, 6, ""),
        (9, 9, ""),
    ] {
        assert_eq!(whole_chars(text, from, to).as_bstr(), wanted, "{from} {to}");
    }
    assert_eq!(whole_chars(b"a\xfc\xfcb", 1, 2), b"\xfc");
}

#[test]
fn host_names_ignore_case_and_final_dot() {
    assert!(same_host("Web1.Example.COM.", "web1.example.com"));
    assert!(!same_host("web1", "web1.example.com"));
    assert_eq!(normalized_host_name("WEB1."), "web1");
    assert_eq!(normalized_host_name("."), ".");
}

proptest! {
    #[test]
    fn files_round_trip(bytes in proptest::collection::vec(prop_oneof![Just(b'\r'), Just(b'\n'), 1u8..], 0..60)) {
        if let Ok((format, text)) = TextFormat::read(&bytes) {
            prop_assert_eq!(format.write(&text).unwrap(), bytes);
        }
    }

    #[test]
    fn utf16_round_trips(text in "[^\u{0}\r]{0,20}(\r?\n[a-z]{0,5}){0,4}") {
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes = utf16(&format!("\u{feff}{text}"), unit);
            let (format, read) = TextFormat::read(&bytes).unwrap();
            prop_assert_eq!(format.write(&read).unwrap(), bytes);
        }
    }
}
