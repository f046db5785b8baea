//! Commands for hosts whose login shell is unknown.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use super::end_marker::EndMarker;
use super::quote::encode;

/// The command that runs a fixed script with `/bin/sh` on a host, whatever the login shell there is. Arguments may hold any
/// byte.
///
/// The script must be one line without `'` and `!`: sh, csh and fish then pass it on unchanged. It gets the arguments
/// encoded (see [`encode`]) and decodes them with `printf %b`.
pub fn script(program: &str, arguments: &[&[u8]]) -> Vec<OsString> {
    let mut text = format!("exec /bin/sh -c '{program}' dsau").into_bytes();
    for argument in arguments {
        text.extend_from_slice(b" '");
        text.extend_from_slice(&encode(argument));
        text.push(b'\'');
    }
    vec![OsString::from_vec(text)]
}

/// As [`script`] for a script with any characters and lines. It gets its arguments encoded too.
pub fn multiline_script(text: &str, arguments: &[&[u8]]) -> Vec<OsString> {
    const UNWRAP: &str = "C=$(printf %b. \"$1\"); shift; exec /bin/sh -c \"${C%.}\" dsau \"$@\"";
    let mut all = vec![text.as_bytes()];
    all.extend_from_slice(arguments);
    script(UNWRAP, &all)
}

/// Defines the shell function `late`.
pub const EXIT_IF_ABANDONED: &str = include_str!("shell/exit_if_abandoned.sh");

/// A script without its comment lines, which would be visible in the process list.
pub fn without_comments(text: &str) -> String {
    text.split_inclusive('\n')
        .filter(|line| !line.trim_start().starts_with('#'))
        .collect()
}

/// Joins the lines of a script into one, without comments, as [`script`] needs it.
///
/// The files in `shell/` use names of one letter: their text is visible in the process list, where a word would match
/// the `pkill -f` of a user's command.
fn one_line(text: &str) -> String {
    let mut joined = String::new();
    for line in without_comments(text)
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        // No `;` may follow a pattern of `case`, or a word that needs a continuation.
        let is_pattern = line.ends_with(')') && !line.contains('(');
        let continues = is_pattern
            || ["{", "(", "&", "|", ";;", " do", " then", " in"]
                .iter()
                .any(|end| line.ends_with(end));
        joined.push_str(line);
        joined.push_str(if continues { " " } else { "; " });
    }
    joined
}

/// Ties a command to its connection: when the connection ends (Ctrl-C, a time-out, this process killed), the command and
/// all that it started get SIGTERM and two seconds later SIGKILL. The user's shell reads the command, as with ssh itself,
/// and its exit status comes back unchanged. Where every shell would do the same, none is started: see [`is_plain`].
///
/// The end of standard input is the signal, so the caller must hold that open (`fan::Input::Held`) and the command reads an
/// empty one. With a marker, the end of the command is written to both outputs (see [`EndMarker`]).
pub fn tied(command: &[OsString], marker: Option<&EndMarker>) -> Vec<OsString> {
    let start = if is_plain(command.join(OsStr::new(" ")).as_bytes()) {
        include_str!("shell/start_plain.sh")
    } else {
        include_str!("shell/start.sh")
    };
    let program = [EXIT_IF_ABANDONED, start, include_str!("shell/tie.sh")].concat();
    with_hidden_text(command, marker, &one_line(&program))
}

/// Names that a shell treats in its own way, even where a program has that name too.
const SHELL_WORDS: &str = ". alias bg bind break builtin caller case cd command compgen complete compopt continue coproc declare dirs \
    disown do done echo elif else enable esac eval exec exit export fc fg fi for function getopts hash help history if in jobs \
    kill let local logout mapfile popd printf pushd pwd read readarray readonly return select set shift shopt source suspend test \
    then time times trap type typeset ulimit umask unalias unset until wait while ";

/// Whether a command is one program with plain words as arguments, which every shell reads alike.
fn is_plain(text: &[u8]) -> bool {
    let name = text.split(|&byte| byte == b' ').next().unwrap_or_default();
    let in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.+".contains(byte);
    let in_argument = |byte: &u8| in_name(byte) || b" /,:@=".contains(byte);
    !name.is_empty()
        && name.iter().all(in_name)
        && text.iter().all(in_argument)
        && !SHELL_WORDS.split(' ').any(|word| word.as_bytes() == name)
}

/// As [`tied`] for a command that reads standard input: the first `size` bytes. The caller must hold it open after them
/// (`fan::Input::SpoolHeld`).
///
/// The end of the connection is noticed once these bytes are read or fit into a pipe.
pub fn tied_with_input(command: &[OsString], marker: Option<&EndMarker>, size: u64) -> Vec<OsString> {
    let program = format!("n={size}; {}", one_line(include_str!("shell/tie_with_input.sh")));
    with_hidden_text(command, marker, &program)
}

/// Longer commands are not hidden: an argument has at most 128 KiB on Linux (execve(2)).
const MAX_HIDDEN: usize = 32 << 10;

/// Runs `program` with the text of the command in `C` and the arguments of the marker as `$2` and `$3`.
///
/// The text has a separator after each character: `pgrep -f` and `pkill -f` in a command must not find the shell around it,
/// whose arguments would hold the pattern. The shell joins the characters without another process.
fn with_hidden_text(command: &[OsString], marker: Option<&EndMarker>, program: &str) -> Vec<OsString> {
    let text = command.join(OsStr::new(" "));
    let bytes = text.as_bytes();
    // Decoding takes a process. Most commands need none: no login shell changes them within single quotes.
    let plain = bytes.iter().all(|b| (b' '..=b'~').contains(b) && !b"'!\\".contains(b));
    // The separator must not occur in the text. Encoded text gets `~`.
    let separator = b"~#|^;,:@+%".iter().copied().find(|b| !bytes.contains(b));
    let (mut argument, decode, separator) = match separator {
        Some(separator) if plain => (bytes.to_vec(), "", separator),
        _ => (encode(bytes), "C=$(printf %b. \"$C\"); C=${C%.}; ", b'~'),
    };

    // `join` is the shell text that puts the command together again. It splits `$1` at the separators, and then restores `$2` and `$3`.
    let mut join = String::from("C=$1; ");
    if argument.len() <= MAX_HIDDEN {
        let separator = char::from(separator);
        join = format!(
            "q=$2 g=$3; set -f; IFS=\"{separator}\"; set -- $1; IFS=; C=\"$*\"; unset IFS; set +f; set -- - \"$q\" \"$g\"; "
        );
        argument = argument.iter().flat_map(|&b| [b, separator as u8]).collect();
    }

    let mut line = format!("exec /bin/sh -c '{join}{decode}{program}' dsau '").into_bytes();
    line.extend(argument);
    line.push(b'\'');
    for word in marker.iter().flat_map(|marker| marker.arguments()) {
        line.push(b' ');
        line.extend_from_slice(word.as_bytes());
    }
    vec![OsString::from_vec(line)]
}
