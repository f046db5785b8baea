//! The files that stand for downloads. Nothing is fetched, so anything may be at or below their paths.

use bstr::{BStr, BString, ByteSlice};

use crate::Site;
use crate::tree::{ENCRYPTED, Tree};
use dsau_policy::PolicyError;
use dsau_policy::data::TEMPLATE_SUFFIX;
use dsau_policy::download::{DOWNLOAD_SUFFIX, Download, MAX_DOWNLOAD_FILE, installed_name, served_path};
use dsau_transfer::fsx::{Entry, Kind};

impl Site {
    pub(super) fn download_errors(&self) -> Vec<PolicyError> {
        let is_download = |entry: &&Entry| {
            // For example `.cfdownload`, or `.cfdownload.age`, which `check_download` refuses.
            let suffixes = &entry.path[installed_name(&entry.path).len()..];
            let is_used = || match self.tree.role_path(&entry.path) {
                Some(path) => self.outline.uses_role(path.role),
                None => [&b"master_files/"[..], b"inputs/", b"values/"]
                    .iter()
                    .any(|top| entry.path.starts_with(top)),
            };
            suffixes.starts_with(DOWNLOAD_SUFFIX.as_bytes()) && entry.kind != Kind::Dir && is_used()
        };
        self.tree
            .entries
            .values()
            .filter(is_download)
            .filter_map(|entry| self.check_download(entry).err())
            .collect()
    }

    fn check_download(&self, entry: &Entry) -> Result<(), PolicyError> {
        let tree = &self.tree;
        let path = entry.path.as_bstr();
        let error = |message: &str, hint: &str| Err(tree.error(path, message.into()).with_hint(Some(hint.into())));
        if !self.outline.site_rules().has_downloads {
            // On such a site, the suffix alone means nothing.
            return match tree.download(path) {
                Ok(_) => error(
                    "downloads need a strict site",
                    "'csync_wizard --enable strict' makes it one",
                ),
                Err(_) => Ok(()),
            };
        }

        if entry.kind != Kind::File {
            return error(
                "a download cannot be a link",
                "copy the file; the master fetches it only once",
            );
        }
        let has_further_suffix = path
            .strip_suffix(DOWNLOAD_SUFFIX.as_bytes())
            .is_none_or(|name| installed_name(name) != name);
        if has_further_suffix {
            return error(
                "a download cannot be a template or a secret",
                "for another version, give a group its own file",
            );
        }

        let Some(served) = served_path(path) else {
            return error(
                "a download cannot be here",
                "put it where its content belongs, as in master_files/web/opt/shop.cfdownload",
            );
        };

        // A plain file, a template or a secret of the same name would be installed at the same path.
        let twins = [&b""[..], TEMPLATE_SUFFIX, ENCRYPTED].map(|suffix| BString::from([served, suffix].concat()));
        if let Some(twin) = twins
            .iter()
            .find(|twin| tree.entries.get(*twin).is_some_and(|twin| twin.kind != Kind::Dir))
        {
            return Err(tree.error(path, format!("{twin} gives the same file; remove one")));
        }
        // Finally, the file must parse, and must pin its content.
        tree.download(path)?.pin().map(drop)
    }
}

impl Tree {
    fn download(&self, path: &BStr) -> Result<Download, PolicyError> {
        Download::parse(&self.name(path), &self.content(path, MAX_DOWNLOAD_FILE)?)
    }
}
