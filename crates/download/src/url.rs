//! Fetches a URL with curl(1).

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Stdio;

use bstr::ByteSlice;

use crate::error::{DownloadError, MAX_BYTES};
use crate::programs::{Account, Running};
use crate::retry::with_retries;
use crate::scratch::{reopened, unnamed_file};
use dsau_base::digest::Sha256;
use dsau_policy::download::{Download, is_safe_url};

/// The directory with the options of curl for single servers, below the home of the account.
const SERVER_OPTIONS: &str = ".config/dsau/curl";
const MAX_REDIRECTS: usize = 20;

/// curl appends a line to the content that begins like this, and has the status and the target of a redirect.
const TRAILER: &str = "\ndsau-status ";
const MAX_TRAILER: u64 = 128 << 10;

/// These come after `~/.curlrc`, and undo its options for output. A retry of curl itself would append to the partial content.
const PLAIN_OUTPUT: &str = r#"output = "-"
no-include
no-verbose
no-remote-name-all
no-remote-header-name
dump-header = "/dev/null"
retry = 0
"#;

/// Returns the content with its digest.
pub(crate) fn fetch(
    download: &Download,
    pin: Option<&str>,
    progress: &mut dyn FnMut(u64),
) -> Result<(String, File), DownloadError> {
    let account = Account::for_fetching()?;
    let address = download.shown_address();
    let file = with_retries(|| follow(&account, &download.address, progress))
        .map_err(|error| account.fetch_failed(&address, error.unavailable()))?;
    // For a directory, curl also delivers an empty file.
    if file.metadata()?.len() == 0 {
        return Err(DownloadError::new(format_args!("{address} is empty, or is not a file")));
    }

    let digest = sha256(&file)?;
    if pin.is_some_and(|pin| pin != digest) {
        let hint = format!("if you expect this content, run 'cfrun --pin {}'", download.pos.file);
        return Err(DownloadError::new(format_args!("wrong digest: {address} has the sha256 {digest}")).hint(hint));
    }
    Ok((digest, file))
}

/// curl would send a header to the target of each redirect. So a server with options of its own is asked for one answer at a time.
fn follow(account: &Account, url: &str, progress: &mut dyn FnMut(u64)) -> Result<File, DownloadError> {
    let mut url = url.to_string();
    for _ in 0..MAX_REDIRECTS {
        let answer = curl(account, &url, server_options(account, &url), progress)?;
        let is_http = url.starts_with("http");
        match answer.status {
            // With 203, a proxy has delivered the file.
            200 | 203 => return Ok(answer.content),
            _ if !is_http => return Ok(answer.content),
            300..400 if !answer.redirect.is_empty() => {}
            status => {
                return Err(DownloadError::new(format_args!(
                    "the server answers with status {status}, and not with the file"
                )));
            }
        }

        let has_scheme = |scheme: &&str| answer.redirect.starts_with(&format!("{scheme}://"));
        if !redirect_schemes(&url).iter().any(has_scheme) || !is_safe_url(&answer.redirect) {
            return Err(DownloadError::new(
                "the server redirects to an invalid or less secure address",
            ));
        }
        url = answer.redirect;
    }
    Err(DownloadError::new(format_args!("more than {MAX_REDIRECTS} redirects")))
}

fn redirect_schemes(url: &str) -> &'static [&'static str] {
    if url.starts_with("https:") {
        &["https"]
    } else {
        &["http", "https"]
    }
}

/// The name of the file with the options for the server of a URL: `HOST` for HTTPS on its usual port, and otherwise `HOST:PORT`.
fn server_name(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let server = authority.rsplit('@').next()?.to_ascii_lowercase();
    let has_port = !server.ends_with(']') && server.contains(':');
    match scheme {
        "https" => Some(server.trim_suffix(":443").into()),
        "http" if has_port => Some(server),
        "http" => Some(format!("{server}:80")),
        _ => None,
    }
}

/// Only the account itself looks for the file, because root may be unable to enter a home on NFS.
fn server_options(account: &Account, url: &str) -> Option<PathBuf> {
    let path = account.home()?.join(SERVER_OPTIONS).join(server_name(url)?);
    let command = account.command(&["test", "-f", path.to_str()?]);
    let test = Running::start("test", &command, Stdio::null(), Stdio::null());
    test.and_then(Running::finish).ok().map(|()| path)
}

struct Answer {
    content: File,
    /// Of HTTP or FTP.
    status: u16,
    /// The target of a redirect that was not followed.
    redirect: String,
}

/// Without `server_options`, curl follows redirects.
fn curl(
    account: &Account,
    url: &str,
    server_options: Option<PathBuf>,
    progress: &mut dyn FnMut(u64),
) -> Result<Answer, DownloadError> {
    // A URL may have a token, so it is passed in a file, where ps(1) cannot show it. It has neither quotes nor backslashes.
    let mut config = unnamed_file()?;
    write!(config, "{PLAIN_OUTPUT}")?;
    writeln!(config, "url = \"{url}\"")?;
    writeln!(config, "proto-redir = \"={}\"", redirect_schemes(url).join(","))?;
    writeln!(config, "max-filesize = {MAX_BYTES}\nconnect-timeout = 30")?;
    writeln!(
        config,
        "write-out = \"{}%{{http_code}} %{{redirect_url}}\"",
        TRAILER.escape_default()
    )?;

    let mut words = vec!["curl"];
    match server_options.as_deref().and_then(|path| path.to_str()) {
        Some(path) => words.extend(["--config", path, "--no-location"]),
        None => words.push("--location"),
    }
    words.extend([
        "--fail",
        "--silent",
        "--show-error",
        "--globoff",
        "--netrc-optional",
        "--config",
        "-",
    ]);

    let file = unnamed_file()?;
    let curl = Running::start(
        "curl",
        &account.command(&words),
        reopened(&config)?.into(),
        file.try_clone()?.into(),
    )?;
    let fetched = curl.watch(&mut || {
        let size = file.metadata().map_or(0, |meta| meta.len());
        progress(size);
        size
    });
    match fetched {
        // The status of max-filesize.
        Err(error) if error.message.starts_with("curl: (63)") => Err(DownloadError::too_large()),
        Err(error) => Err(error),
        Ok(()) => cut_trailer(file),
    }
}

fn cut_trailer(content: File) -> Result<Answer, DownloadError> {
    let size = content.metadata()?.len();
    let start = size.saturating_sub(MAX_TRAILER);
    let mut end = vec![0; (size - start) as usize];
    content.read_exact_at(&mut end, start)?;

    let unexpected =
        || DownloadError::new("unexpected output of curl").hint("look for options that change it in ~/.curlrc");
    let (before, trailer) = end.rsplit_once_str(TRAILER).ok_or_else(unexpected)?;
    let (status, redirect) = trailer
        .to_str()
        .ok()
        .and_then(|text| text.split_once(' '))
        .ok_or_else(unexpected)?;
    content.set_len(start + before.len() as u64)?;
    Ok(Answer {
        status: status.parse().map_err(|_| unexpected())?,
        redirect: redirect.into(),
        content,
    })
}

fn sha256(file: &File) -> std::io::Result<String> {
    let mut file = reopened(file)?;
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 128 << 10];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(dsau_base::digest::hex(&hasher.finish())),
            read => hasher.update(&buffer[..read]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_for_https_do_not_apply_to_http() {
        for (url, name) in [
            ("https://Git.example.org/a:b", "git.example.org"),
            ("https://ann@git.example.org:443?a", "git.example.org"),
            ("https://git.example.org:8443/", "git.example.org:8443"),
            ("http://git.example.org/", "git.example.org:80"),
            ("http://[2001:db8::1]/", "[2001:db8::1]:80"),
            ("https://git.example.org#@other.example.org/", "git.example.org"),
        ] {
            assert_eq!(server_name(url).unwrap(), name);
        }
    }
}
