//! `crender`: render a template. There is no output if a token has no value.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};

use crate::tools::{InstallDir, Tool};
use dsau_base::diag::{Exit, Fail, Out};
use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::template::{self, Language, TemplateError, Values};

pub static TOOL: Tool = Tool {
    name: "crender",
    about: "Substitute the tokens in a template",
    section: 1,
    place: InstallDir::Bin,
    options: Options::augment_args,
    main,
};

#[derive(clap::Args)]
struct Options {
    /// Value of a token; wins over all files and the environment
    #[arg(short = 'D', long, value_name = "NAME=VALUE")]
    define: Vec<String>,
    /// Take the values of all other tokens from environment variables of the same name
    #[arg(short, long)]
    environment: bool,
    /// Take values from the NAME=VALUE lines of a file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    rc: Vec<PathBuf>,
    /// Take values from a JSON object; wins over --rc
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    json: Vec<PathBuf>,
    /// Write to FILE, which is replaced whole or not at all
    #[arg(short, long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    output: Option<PathBuf>,
    /// Write nothing; only say whether the template can be rendered
    #[arg(long)]
    check: bool,
    /// The template is handlebars; assumed when its name ends in .hbs
    #[arg(long)]
    handlebars: bool,
    /// The template; - reads standard input
    #[arg(value_hint = ValueHint::FilePath)]
    template: PathBuf,
}

fn main(args: &[OsString]) -> Result<Exit, Fail> {
    let options: Options = crate::tools::options(&TOOL, args)?;
    let path = &options.template;
    let (name, template) = read(path)?;
    let hbs = path.extension().is_some_and(|e| e == "hbs");
    let language = if hbs || options.handlebars {
        Language::Handlebars
    } else {
        Language::Tokens
    };

    let values = values(&options)?;
    let text = template::render(language, &name, &template, &values).map_err(failed)?;
    if options.check {
        return Ok(Exit::Done);
    }
    match &options.output {
        Some(output) => dsau_base::sys::replace(output, &text, 0o644)
            .map_err(|e| Fail::new(Exit::Failed, format!("cannot write {}", output.display())).because(e))?,
        None => {
            let mut out = Out::stdout();
            out.write_all(&text)
                .and_then(|()| out.flush())
                .map_err(|e| Fail::new(Exit::Failed, "cannot write to standard output").because(e))?;
        }
    }
    Ok(Exit::Done)
}

/// Prints the places of missing tokens, one per line, and returns the summary.
fn failed(error: TemplateError) -> Fail {
    let TemplateError::Missing { missing, .. } = &error else {
        return Fail::new(Exit::Policy, error);
    };
    for line in error.to_string().lines() {
        dsau_base::diag::stderr_line(line);
    }
    let what = match missing.len() {
        1 => "a token has no value".to_string(),
        n => format!("{n} tokens have no value"),
    };
    Fail::new(Exit::Policy, what).hint("give values with -D NAME=VALUE, --rc FILE, --json FILE or -e")
}

/// Reads a template or a JSON file of at most [`template::MAX_BYTES`]; `-` is standard input. Returns its name for messages, and its
/// content.
fn read(path: &Path) -> Result<(String, Vec<u8>), Fail> {
    let (name, input): (String, Box<dyn Read>) = if path.as_os_str() == "-" {
        ("<stdin>".to_string(), Box::new(std::io::stdin().lock()))
    } else {
        let file = std::fs::File::open(path)
            .map_err(|e| Fail::new(Exit::Failed, format!("cannot read {}", path.display())).because(e))?;
        (path.display().to_string(), Box::new(file))
    };
    let mut bytes = Vec::new();
    input
        .take(template::MAX_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|e| Fail::new(Exit::Failed, format!("cannot read {name}")).because(e))?;
    if bytes.len() as u64 > template::MAX_BYTES {
        return Err(Fail::new(Exit::Policy, format!("{name} is larger than 16 MiB")));
    }
    Ok((name, bytes))
}

/// Values from the environment, rc files, JSON files and `-D`; later ones win.
fn values(options: &Options) -> Result<Values, Fail> {
    let mut values = Values::default();
    if options.environment {
        for (name, value) in std::env::vars_os() {
            if let (Ok(name), Ok(value)) = (name.into_string(), value.into_string()) {
                // A variable that is invalid as a token is skipped.
                let _ = values.set(&name, value);
            }
        }
    }

    for path in &options.rc {
        let file = RcFile::load(path, UnknownLines::Keep).map_err(|e| Fail::new(Exit::Policy, e))?;
        for line in file.commands() {
            let what = "this is a command, not a setting; quote values that contain spaces: NAME=\"VALUE\"";
            dsau_base::diag::stderr_line(&format!("crender: {}", file.error(line, what)));
        }
        for setting in file.settings() {
            let value = std::str::from_utf8(setting.value)
                .map_err(|_| Fail::new(Exit::Policy, file.error(setting.line, "the value is not UTF-8")))?;
            values.set(setting.key, value).map_err(|e| Fail::new(Exit::Policy, e))?;
        }
    }

    for path in &options.json {
        let bad = |e: &dyn std::fmt::Display| Fail::new(Exit::Policy, path.display()).because(e);
        let (_, bytes) = read(path)?;
        let value = template::parse_json(&bytes).map_err(|e| bad(&e))?;
        values.merge(value).map_err(|e| bad(&e))?;
    }
    for pair in &options.define {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| Fail::usage(format!("-D {pair}: expected NAME=VALUE")))?;
        values
            .set(name, value)
            .map_err(|e| Fail::usage(format!("-D {pair}: {e}")))?;
    }
    Ok(values)
}
