//! The site in which one role is tried: the policy of `csync_wizard --quick`, with one host.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::files::{Files, Object, path_of};
use super::settings::{Place, Settings};
use super::tree::{SiteTree, TESTS, test_subdirectories};
use super::values::{VALUES, merged, toml_text};
use crate::error::TestError;
use dsau_base::text::did_you_mean;
use dsau_policy::role_paths::{ROLE_RULES, ROLES};

const DOMAIN: &str = "example.test";
/// The functions of the scripts rely on this name.
const HOST: &str = "server";

/// The files that this program contains, each with its path in the source tree.
pub type ShippedFiles = Vec<(&'static str, &'static [u8])>;

pub struct Role {
    name: String,
    /// For a role that is only in this program, a path that stands for it.
    pub(super) dir: PathBuf,
    /// The directories in which roles are looked up by name, before those in `shipped`.
    search_path: Vec<PathBuf>,
    shipped: ShippedFiles,
    /// The image that the site around the role names.
    image: Option<String>,
}

fn write(path: &Path, mode: u32, content: &[u8]) -> Result<(), TestError> {
    let write = || {
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        fs::write(path, content)?;
        fs::set_permissions(path, fs::Permissions::from_mode(mode))
    };
    write().map_err(TestError::io("write", path))
}

impl Role {
    /// `word` is a name, or a path if it has a slash or a dot. A name is looked up in the site, if there is one, and then in the library.
    pub fn find(word: &str, site: Option<&Path>, library: &Path, shipped: ShippedFiles) -> Result<Role, TestError> {
        let mut role = Role {
            name: word.into(),
            dir: PathBuf::new(),
            search_path: vec![site.unwrap_or(".".as_ref()).join(ROLES), library.into()],
            shipped,
            image: None,
        };
        if let Some(site) = site.filter(|site| site.join(TESTS).is_dir()) {
            role.image = Settings::read(&Files::read(site)?, TESTS, Place::Site)?.image;
        }

        if word.contains(['/', '.']) {
            role.dir = Path::new(word)
                .canonicalize()
                .ok()
                .filter(|dir| dir.join(ROLE_RULES).exists())
                .ok_or_else(|| lacks_rules(word))?;
            role.name = role.dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
            role.search_path
                .insert(0, role.dir.parent().unwrap_or(&role.dir).into());
        } else {
            role.dir = role.locate(word)?.unwrap_or_else(|| library.join(word));
        }
        Ok(role)
    }

    /// The directory of a role; `None` if only this program has it.
    fn locate(&self, name: &str) -> Result<Option<PathBuf>, TestError> {
        if let Some(dir) = self
            .search_path
            .iter()
            .map(|top| top.join(name))
            .find(|dir| dir.join(ROLE_RULES).exists())
        {
            return dir.canonicalize().map(Some).map_err(TestError::io("read", &dir));
        }

        let shipped: Vec<_> = self
            .shipped
            .iter()
            .filter_map(|(path, _)| path.strip_prefix("share/roles/")?.strip_suffix("/role.cf"))
            .collect();
        if shipped.contains(&name) {
            return Ok(None);
        }
        if let Some(dir) = self
            .search_path
            .iter()
            .map(|top| top.join(name))
            .find(|dir| dir.is_dir())
        {
            return Err(lacks_rules(dir.display()));
        }
        let hint = did_you_mean(name.as_bytes(), shipped).unwrap_or_else(|| format!("for a directory, write ./{name}"));
        Err(TestError::usage(format_args!("neither the site nor the library has a role named {name}")).hinting(hint))
    }

    /// Copies a role into a site, without what git ignores.
    fn copy(&self, name: &str, site: &Path) -> Result<(), TestError> {
        let target = site.join(ROLES).join(name);
        let Some(dir) = self.locate(name)? else {
            let prefix = format!("share/roles/{name}/");
            for (path, content) in &self.shipped {
                if let Some(path) = path.strip_prefix(&prefix) {
                    write(
                        &target.join(path),
                        if content.starts_with(b"#!") { 0o755 } else { 0o644 },
                        content,
                    )?;
                }
            }
            return Ok(());
        };

        let files = Files::read(&dir)?;
        fs::create_dir_all(&target).map_err(TestError::io("create", &target))?;
        for (path, object) in &files.objects {
            let place = target.join(path_of(path));
            let copied = match object {
                Object::Directory { mode } => fs::create_dir(&place)
                    .and_then(|()| fs::set_permissions(&place, fs::Permissions::from_mode(mode | 0o700))),
                Object::File { mode } => fs::copy(dir.join(path_of(path)), &place)
                    .and_then(|_| fs::set_permissions(&place, fs::Permissions::from_mode(*mode))),
                Object::Link(link) => std::os::unix::fs::symlink(link, &place),
            };
            copied.map_err(TestError::io("write", &place))?;
        }
        Ok(())
    }

    fn tests_dir(&self) -> String {
        format!("{ROLES}/{}/{TESTS}", self.name)
    }

    /// The cases of the role, in the order of their names, or one without a name. `scratch` is an empty directory.
    pub(crate) fn cases(&self, scratch: &Path) -> Result<Vec<Option<String>>, TestError> {
        self.copy(&self.name, scratch)?;
        let cases = test_subdirectories(&Files::read(scratch)?, &self.tests_dir());
        if cases.is_empty() {
            return Ok(vec![None]);
        }
        Ok(cases.into_iter().map(Some).collect())
    }

    /// `ROLE` or `ROLE/CASE`.
    pub(crate) fn label(&self, case: Option<&str>) -> String {
        case.map_or_else(|| self.name.clone(), |case| format!("{}/{case}", self.name))
    }

    /// Writes the site of a case into a new directory.
    pub(crate) fn site(&self, case: Option<&str>, dir: &Path) -> Result<SiteTree, TestError> {
        self.copy(&self.name, dir)?;
        let case_dir = case.map(|case| format!("{}/{case}", self.tests_dir()));
        let mut settings = Settings::default();
        if let Some(case_dir) = &case_dir {
            settings = Settings::read(&Files::read(dir)?, case_dir, Place::Case)?;
        }

        let mut roles = vec![self.name.clone()];
        for role in &settings.roles {
            if !roles.contains(role) {
                self.copy(role, dir)?;
                roles.push(role.clone());
            }
        }
        self.write_policy(&roles, dir)?;

        // The values of a case win over those that all tests of a role have, and those of `accepts`, in the file of the host, over both.
        let of_roles = roles
            .iter()
            .map(|role| format!("{ROLES}/{role}/{TESTS}/{VALUES}"))
            .collect();
        let of_case = case_dir.iter().map(|dir| format!("{dir}/{VALUES}")).collect();
        let mut origins = Vec::new();
        origins.extend(write_values(dir, "values/all.toml", of_roles)?);
        origins.extend(write_values(dir, &format!("values/{}.toml", self.name), of_case)?);

        settings.image = self.image.clone();
        Ok(SiteTree {
            settings,
            is_for_role: true,
            case_dir,
            origins,
            ..SiteTree::read(dir)?
        })
    }

    fn write_policy(&self, roles: &[String], dir: &Path) -> Result<(), TestError> {
        for (path, template) in &self.shipped {
            let name = path.strip_circumfix("share/templates/cfengine/", ".template");
            let Some(name @ ("cf.main" | "cfagent.conf" | "cfservd.conf" | "update.conf")) = name else {
                continue;
            };

            let mut text = String::from_utf8_lossy(template)
                .replace("<%POLICYHOST_NAME%>", &format!("master.{DOMAIN}"))
                .replace("<%CFSERVD_DOMAIN_LIST%>", &format!("*.{DOMAIN}"))
                .into_bytes();
            if name == "cf.main" {
                for example in ["files", dsau_wizard::STRICT] {
                    text = dsau_wizard::switch_example(&text, example, true).unwrap_or(text);
                }
                text.extend(
                    roles
                        .iter()
                        .flat_map(|role| format!("classes: any:: {role} = ( {HOST} )\n").into_bytes()),
                );
            }
            write(&dir.join("inputs").join(name), 0o644, &text)?;
        }

        let golden = dir.join("master_files");
        fs::create_dir_all(&golden).map_err(TestError::io("create", &golden))?;
        write(
            &dir.join("inputs/cfrun.hosts"),
            0o644,
            format!("{HOST}.{DOMAIN}\n").as_bytes(),
        )
    }
}

/// Merges those of the `sources` that exist into `file`. Returns that name, and what messages say instead.
fn write_values(site: &Path, file: &str, sources: Vec<String>) -> Result<Option<(String, String)>, TestError> {
    let mut texts = Vec::new();
    for source in sources {
        match fs::read(site.join(&source)) {
            Ok(bytes) => {
                let text = toml_text(&source, &bytes)?;
                texts.push((source, text));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(TestError::io("read", source.as_ref())(error)),
        }
    }

    write(&site.join(file), 0o644, merged(&texts)?.as_bytes())?;
    let names: Vec<_> = texts.into_iter().map(|(name, _)| name).collect();
    Ok((!names.is_empty()).then(|| (file.into(), names.join(" or "))))
}

fn lacks_rules(dir: impl std::fmt::Display) -> TestError {
    TestError::usage(format_args!("{dir} is not a role, because it has no {ROLE_RULES}"))
}
