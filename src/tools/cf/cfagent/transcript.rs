//! Copies the output of a pushed run to its [`Transcript`].

use std::sync::{Mutex, OnceLock};

use dsau_base::diag::{Exit, Fail};
use dsau_base::sys::Paths;
use dsau_base::sys::process::PUSHED;
use dsau_transfer::state::Transcript;

static TRANSCRIPT: OnceLock<Mutex<Transcript>> = OnceLock::new();

/// Creates the transcript. If that fails, the run goes on: a transcript matters only if cfservd ends before the run.
pub(super) fn begin(paths: &Paths) {
    let mark = std::env::var(PUSHED).unwrap_or_default();
    if let Ok(Some(transcript)) = Transcript::create(&paths.state(), &mark) {
        let _ = TRANSCRIPT.set(Mutex::new(transcript));
    }
}

pub(super) fn add(lines: &[u8]) {
    if let Some(Ok(mut transcript)) = TRANSCRIPT.get().map(Mutex::lock) {
        transcript.add(lines);
    }
}

pub(super) fn end(result: &Result<Exit, Fail>) {
    let Some(Ok(mut transcript)) = TRANSCRIPT.get().map(Mutex::lock) else {
        return;
    };
    let message = result.as_ref().err().map(Fail::to_string);
    if let Some(message) = message.filter(|message| !message.is_empty()) {
        transcript.add(format!("{}: {message}\n", super::TOOL.name).as_bytes());
    }
    transcript.end(result.as_ref().map_or_else(Fail::exit, |exit| *exit).code());
}
