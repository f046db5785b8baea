//! `cftest.toml`, in the tests of a site or in a case of a role.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::files::Files;
use super::values::toml_text;
use crate::error::TestError;
use dsau_base::text::did_you_mean;

pub(super) const SETTINGS: &str = "cftest.toml";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub image: Option<String>,
    /// By the name of a group or host.
    pub images: BTreeMap<String, String>,
    /// By the name of a host.
    pub addresses: BTreeMap<String, Ipv4Addr>,
    /// The groups and hosts that have the route ssh.
    pub route_ssh: Vec<String>,
    /// `login = false`: nobody need be able to log in with ssh.
    pub skips_login: bool,
    /// User and group IDs besides those that rules name.
    pub ids: BTreeSet<u32>,
    /// The seconds that a script may take.
    pub timeout: Option<u32>,
    /// In a case: the further roles of its host.
    pub roles: Vec<String>,
}

/// Where a file of settings lies, which decides its keys.
#[derive(Clone, Copy)]
pub(super) enum Place {
    Site,
    Case,
}

impl Place {
    fn keys(self) -> &'static [&'static str] {
        match self {
            Place::Site => &["image", "images", "addresses", "route_ssh", "login", "ids", "timeout"],
            Place::Case => &["roles", "login", "ids", "timeout"],
        }
    }
}

type Node<'t> = Spanned<DeValue<'t>>;

fn text(node: &Node<'_>) -> Option<String> {
    node.get_ref()
        .as_str()
        .filter(|text| !text.is_empty())
        .map(String::from)
}

fn number(node: &Node<'_>) -> Option<u32> {
    let integer = node.get_ref().as_integer()?;
    u32::from_str_radix(integer.as_str(), integer.radix()).ok()
}

fn list<T, C: FromIterator<T>>(node: &Node<'_>, element: fn(&Node<'_>) -> Option<T>) -> Option<C> {
    node.get_ref().as_array()?.iter().map(element).collect()
}

fn table<T>(node: &Node<'_>, element: fn(&Node<'_>) -> Option<T>) -> Option<BTreeMap<String, T>> {
    let entries = node.get_ref().as_table()?.iter();
    entries
        .map(|(key, node)| Some((key.get_ref().to_string(), element(node)?)))
        .collect()
}

impl Settings {
    /// Reads the file in a directory. Without one, all settings have their defaults.
    pub(super) fn read(files: &Files, dir: &str, place: Place) -> Result<Settings, TestError> {
        let file = format!("{dir}/{SETTINGS}");
        if files.get(&file).is_none() {
            return Ok(Settings::default());
        }
        Settings::parse(&file, &toml_text(&file, &files.content(&file)?)?, place)
    }

    fn parse(file: &str, toml: &str, place: Place) -> Result<Settings, TestError> {
        let mut settings = Settings::default();
        let top = DeTable::parse(toml).map_err(|error| TestError::site(format_args!("{file}: {}", error.message())))?;
        for (key, node) in top.get_ref() {
            let line = toml[..key.span().start].matches('\n').count() + 1;
            let key: &str = key.get_ref();
            if !place.keys().contains(&key) {
                let hint = did_you_mean(key.as_bytes(), place.keys().iter().copied())
                    .unwrap_or_else(|| format!("this file can have {}", place.keys().join(", ")));
                return Err(TestError::site(format_args!("{file}:{line}: unknown key '{key}'")).hinting(hint));
            }

            let wrong = |expected: &str| TestError::site(format_args!("{file}:{line}: {key} must be {expected}"));
            match key {
                "image" => settings.image = Some(text(node).ok_or_else(|| wrong("the name of an image"))?),
                "images" => settings.images = table(node, text).ok_or_else(|| wrong("a table of images"))?,
                "addresses" => {
                    let address = |node: &Node<'_>| text(node)?.parse().ok();
                    settings.addresses = table(node, address).ok_or_else(|| wrong("a table of IPv4 addresses"))?;
                }
                "route_ssh" => settings.route_ssh = list(node, text).ok_or_else(|| wrong("a list of names"))?,
                "login" => settings.skips_login = !node.get_ref().as_bool().ok_or_else(|| wrong("true or false"))?,
                "ids" => settings.ids = list(node, number).ok_or_else(|| wrong("a list of numbers"))?,
                "roles" => settings.roles = list(node, text).ok_or_else(|| wrong("a list of names"))?,
                _ => {
                    let seconds = number(node).filter(|seconds| *seconds > 0);
                    settings.timeout = Some(seconds.ok_or_else(|| wrong("a number of seconds"))?);
                }
            }
        }
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_read() {
        let toml = "image = 'debian:12'\nids = [70_001]\ntimeout = 9\nimages.db = 'debian:13'\naddresses.db = '192.0.2.7'\n\
             route_ssh = ['db']\nlogin = false";
        let expected = Settings {
            image: Some("debian:12".into()),
            images: [("db".into(), "debian:13".into())].into(),
            addresses: [("db".into(), Ipv4Addr::new(192, 0, 2, 7))].into(),
            route_ssh: vec!["db".into()],
            skips_login: true,
            ids: [70_001].into(),
            timeout: Some(9),
            roles: Vec::new(),
        };
        assert_eq!(Settings::parse("f", toml, Place::Site).unwrap(), expected);
    }

    #[test]
    fn mistakes_name_their_line() {
        for (toml, expected) in [
            ("\nimgae = 'x'", "f:2: unknown key 'imgae'"),
            ("allow = ['vault:443']", "f:1: unknown key 'allow'"),
            ("roles = ['nginx']", "f:1: unknown key 'roles'"),
            ("image = 12", "f:1: image must be the name of an image"),
            ("timeout = 0", "f:1: timeout must be a number of seconds"),
            (
                "[addresses]\ndb = '::1'",
                "f:1: addresses must be a table of IPv4 addresses",
            ),
        ] {
            assert_eq!(
                Settings::parse("f", toml, Place::Site).unwrap_err().to_string(),
                expected
            );
        }
    }
}
