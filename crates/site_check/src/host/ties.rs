//! The paths on a host for which several class directories have a file. The most specific class wins. In a *tie*, the files differ and
//! neither class takes precedence.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bstr::{BStr, ByteSlice};

use super::{Host, Prepared, Source, Verdict};
use crate::tree::{ENCRYPTED, Tree};
use dsau_policy::data::{Rank, TEMPLATE_SUFFIX};
use dsau_policy::download::{DOWNLOAD_SUFFIX, served_path};
use dsau_policy::footprint::selection;
use dsau_policy::{Finding, Membership, PolicyError};
use dsau_rules::BytesPath;
use dsau_transfer::fsx::{Entry, Kind};

/// An object in a class directory.
struct Candidate<'a> {
    rank: Rank,
    class: &'a [u8],
    entry: &'a Entry,
}

impl Candidate<'_> {
    fn is_download(&self) -> bool {
        served_path(&self.entry.path).is_some()
    }
}

impl Host<'_> {
    /// For the class directories of one rule: the candidates for each path, the least specific first.
    fn candidates_by_path<'a>(
        &'a self,
        sources: &'a [Source<'_>],
        prepared: &Prepared,
    ) -> BTreeMap<PathBuf, Vec<Candidate<'a>>> {
        let tree = &self.site.tree;
        let mut by_path = BTreeMap::<_, Vec<_>>::new();
        for source in sources {
            let Some(rank) = source.rank else { continue };
            let class = match rank {
                Rank::Role => source.path.as_slice(),
                _ => source.path.rsplit_str("/").next().unwrap_or_default(),
            };
            let is_selected = selection(source.rule, &prepared.context);
            for (name, _, entry) in Tree::below(&tree.entries, &source.path).filter(|(name, ..)| is_selected(name)) {
                // On the host, a secret, a template and a download lose their suffixes.
                let name = match name.strip_suffix(ENCRYPTED) {
                    Some(plain) if tree.has_secrets => plain,
                    _ => name.as_bytes(),
                };
                let name = name.trim_suffix(TEMPLATE_SUFFIX);
                let name = BStr::new(name.trim_suffix(DOWNLOAD_SUFFIX.as_bytes()));
                let candidates = by_path
                    .entry(source.destination.as_path().join(name.as_path()))
                    .or_default();
                candidates.push(Candidate { rank, class, entry });
            }
        }

        // A directory does not compete with a download of the same path: its files are added to those of the download.
        for candidates in by_path.values_mut() {
            if candidates.iter().any(Candidate::is_download) {
                candidates.retain(|one| one.entry.kind != Kind::Dir);
            }
        }
        by_path
    }

    /// Returns an error for each path with a tie.
    pub fn ties(&self, prepared: &Prepared, mut sources: Vec<Source<'_>>) -> Vec<PolicyError> {
        let precedence = self.precedence();
        let mut errors = Vec::new();
        // Only directories that the host certainly gets can tie. `master_files/all` is alone in its rank, so it is left out, unless the
        // host has roles: a file in `all` overrides the files of all roles, and so resolves a tie between them.
        let has_roles = sources.iter().any(|source| source.rank == Some(Rank::Role));
        let lowest = if has_roles { Rank::Role } else { Rank::System };
        sources.retain(|source| source.membership == Membership::Yes && source.rank >= Some(lowest));
        // Only directories of equal rank can tie, and those are neighbors.
        let may_tie = |sources: &&[Source<'_>]| sources.windows(2).any(|pair| pair[0].rank == pair[1].rank);
        for sources in sources.chunk_by(is_same_copy).filter(may_tie) {
            for (path, candidates) in self.candidates_by_path(sources, prepared) {
                let mut rivals = precedence.rivals(&candidates, |one| (one.rank, one.class)).into_iter();
                let Some(winner) = candidates.last() else { continue };
                let Some(rival) =
                    rivals.find(|rival| rival.class != winner.class && !self.is_same(rival.entry, winner.entry))
                else {
                    continue;
                };

                let one = rival.class.as_bstr();
                let other = winner.class.as_bstr();
                let message = format!(
                    "{} differs between {one} and {other}, and neither takes precedence",
                    path.display()
                );
                let hint = self.hint_for_tie(winner);
                errors.push(self.site.tree.error(&winner.entry.path, message).with_hint(Some(hint)));
            }
        }
        errors
    }

    fn hint_for_tie(&self, winner: &Candidate<'_>) -> String {
        if winner.rank == Rank::Role {
            "give the host only one of the roles, or put your own version of the file into master_files".into()
        } else if self.site.outline.site_rules().subgroups_win {
            "make one group a member of the other, remove one file, or give the host its own".into()
        } else {
            let class = winner.class.as_bstr();
            format!(
                "{class} wins by the alphabet; after 'csync_wizard --enable strict' a subgroup wins over its parent"
            )
        }
    }

    /// Finds the templates and downloads of roles that a file in `master_files` replaces on all hosts. That is misleading, because a
    /// change of the values of such a template, or of the version of such a download, has no effect.
    pub(super) fn find_hidden_role_files(&self, prepared: &Prepared, verdict: &mut Verdict) {
        const CHECK: &str = "hidden-role-file";
        let tree = &self.site.tree;
        if tree.roles.is_empty() {
            return;
        }

        let mut sources = self.sources(prepared);
        sources.retain(|source| source.membership == Membership::Yes);
        let is_checked = |one: &&Candidate<'_>| {
            one.rank == Rank::Role && (one.is_download() || one.entry.path.ends_with(TEMPLATE_SUFFIX))
        };
        for candidates in self.candidates_by_path(&sources, prepared).values() {
            let Some(winner) = candidates.last() else { continue };
            for of_role in candidates.iter().filter(is_checked) {
                let path = &winner.entry.path;
                let hidden = &of_role.entry.path;
                let finding = (winner.rank > Rank::Role).then(|| {
                    let message = format!("this file replaces {hidden}, which no host gets");
                    let hint =
                        format!("rename or remove it, or add '# dsau: allow {CHECK} in {path}' to inputs/cf.main");
                    Finding::warning(CHECK, &tree.pos(path, 1), message, Some(hint))
                });
                // A doubt is dropped if another host gets the file.
                verdict.add((tree.pos(hidden, 1), CHECK), Membership::Unknown, finding);
            }
        }
    }

    /// Finds the copy rules of roles whose destination comes from a value, and is also the path of a golden file. The two would
    /// overwrite each other in every run. The lint finds the same conflict for fixed destinations.
    pub fn copies_over_golden_files(&self, prepared: &Prepared) -> Vec<Finding> {
        if self.site.tree.roles.is_empty() {
            return Vec::new();
        }

        let sources = self.sources(prepared);
        let golden = LazyCell::new(|| self.candidates_by_path(&sources, prepared));
        let is_in_role = |source: &&Source<'_>| self.site.tree.role_path(source.rule.pos.file.as_bytes()).is_some();
        let finding = |source: &Source<'_>| {
            // Only a rule that was made from values has an origin.
            source.origin()?;
            let file = golden.get(source.destination.as_path())?.last()?.entry;
            let message = format!(
                "{} is changed here and restored from {}: both happen on every run",
                source.destination, file.path
            );
            let hint = "a golden file does not override a rule: change the values of the role, or drop the entry with dsau_unset";
            (file.kind != Kind::Dir)
                .then(|| Finding::warning("edited-copy", &source.rule.pos, message, Some(hint.into())))
        };
        sources.iter().filter(is_in_role).filter_map(finding).collect()
    }

    /// Whether two objects would be installed alike. Any two directories are.
    fn is_same(&self, one: &Entry, other: &Entry) -> bool {
        if one.kind == Kind::File {
            self.site.has_compared_files.set(true);
        }
        if one.kind != other.kind {
            return false;
        }

        let tree = &self.site.tree;
        let content = |entry: &Entry| match tree.absent_secrets.get(&entry.path) {
            Some(command) => Some(command.clone().into_bytes()),
            None => fs::read(tree.dir.join(entry.path.as_path())).ok(),
        };
        let has_same_metadata = (one.mode, one.size, &one.target) == (other.mode, other.size, &other.target);
        match one.kind {
            Kind::Dir => true,
            Kind::File => has_same_metadata && content(one) == content(other),
            _ => has_same_metadata,
        }
    }

    /// As [`crate::Site::explain`], for the golden files at or below a path.
    pub fn explain_path(&self, top: &Path) -> Result<Vec<(String, String, String)>, Vec<PolicyError>> {
        let prepared = self.prepare()?;
        let sources = self.sources(&prepared);
        let mut lines = Vec::new();
        for sources in sources.chunk_by(is_same_copy) {
            let pos = &sources[0].rule.pos;
            let to = sources[0].destination.as_path();
            let rule = format!("{}:{}", pos.file, pos.line);
            if !sources[0].is_class_directory && to.starts_with(top) {
                lines.push((to.display().to_string(), sources[0].path.to_string(), rule.clone()));
            }

            for (path, mut candidates) in self.candidates_by_path(sources, &prepared) {
                // Set aside the classes that only the host can evaluate. The last of the others wins.
                let possible = Vec::from_iter(candidates.extract_if(.., |one| one.rank == Rank::Possible));
                // The path is asked for if it is at or below `top`, or if it is a download that contains `top`.
                let is_meant =
                    |one: &Candidate<'_>| path.starts_with(top) || (one.is_download() && top.starts_with(&path));
                let Some(winner) = candidates
                    .pop()
                    .filter(|winner| winner.entry.kind != Kind::Dir && is_meant(winner))
                else {
                    continue;
                };

                let replaced = candidates.iter().rev().map(|one| format!(", over {}", one.entry.path));
                // A file that was set aside is mentioned if it would beat the winner on a host with its class. Such a file of a role can
                // beat only the file of another role. Any other would have the rank `System`.
                let may_win = |one: &&Candidate<'_>| match self.site.tree.role_path(&one.entry.path) {
                    Some(_) => winner.rank == Rank::Role,
                    None => winner.rank <= Rank::System,
                };
                let possible = possible
                    .iter()
                    .filter(may_win)
                    .map(|one| format!(", or {} if the host has that class", one.entry.path));
                let source: String = [rule.clone()].into_iter().chain(replaced).chain(possible).collect();
                lines.push((path.display().to_string(), winner.entry.path.to_string(), source));
            }
        }
        Ok(lines)
    }
}

/// Whether two sources are class directories that one rule copies to one destination.
fn is_same_copy(one: &Source<'_>, other: &Source<'_>) -> bool {
    one.is_class_directory && std::ptr::eq(one.rule, other.rule) && one.destination == other.destination
}
