//! The secrets from commands among the files of a site. No command is run: the check only needs to know that each will exist.

use bstr::{BStr, BString, ByteSlice};

use super::Tree;
use dsau_policy::PolicyError;
use dsau_policy::data::MAX_VALUE_FILE;
use dsau_policy::secret_commands::{SECRET_COMMANDS, SecretCommand};
use dsau_transfer::fsx::{Entry, Kind};

impl Tree {
    pub(super) fn add_secret_commands(&mut self) {
        let name = BStr::new(SECRET_COMMANDS);
        let Some(model) = self.entries.get(name).cloned() else {
            return;
        };
        if model.kind != Kind::File {
            return self.errors.push(self.error(name, "this must be a plain file".into()));
        }

        self.needs_staging.get_or_insert((SECRET_COMMANDS.into(), "secrets"));
        if !self.has_secrets {
            return self.errors.push(self.secrets_not_enabled(name));
        }

        let text = self.content(name, MAX_VALUE_FILE as u64);
        match text.and_then(|text| SecretCommand::parse_all(&text)) {
            Ok(commands) => commands.iter().for_each(|secret| self.add_absent(secret, &model)),
            Err(error) => self.errors.push(error),
        }
    }

    fn add_absent(&mut self, secret: &SecretCommand, model: &Entry) {
        let path = BString::from(secret.encrypted_path());
        if self.entries.contains_key(&path) {
            return self.doubled_secrets.push(secret.conflict(&self.name(&path)));
        }

        let entry = |path: &[u8], kind, mode| Entry {
            path: path.into(),
            kind,
            mode,
            ..model.clone()
        };
        for end in path.find_iter("/") {
            let above = self.entries.entry(path[..end].into());
            if above.or_insert_with(|| entry(&path[..end], Kind::Dir, 0o755)).kind != Kind::Dir {
                let message = format!("{} is not a directory", path[..end].as_bstr());
                return self.errors.push(PolicyError::new(&secret.pos, message));
            }
        }
        self.entries.insert(path.clone(), entry(&path, Kind::File, 0o644));
        self.absent_secrets.insert(path, secret.command.clone());
    }
}
