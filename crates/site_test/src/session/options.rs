//! What a call of cftest asks for.

use crate::containers::Engine;
use crate::proxy::Destination;
use crate::report::Observer;
use crate::subject::Subject;

#[derive(Debug, Default)]
pub struct Options {
    /// Names, lists and groups. Without any, one host of each kind is tried.
    pub hosts: Vec<String>,
    /// The one case of a role to try.
    pub case: Option<String>,
    /// The commit from which an upgrade is tried.
    pub since: Option<String>,
    /// Replaces the default image of the site.
    pub image: Option<String>,
    pub allowed: Vec<Destination>,
    pub keep: bool,
    /// No upgrade is tried after a fresh host has failed.
    pub fail_fast: bool,
}

pub struct Session<'a> {
    pub engine: &'a Engine,
    pub subject: &'a Subject,
    pub options: &'a Options,
    pub observer: &'a dyn Observer,
}
