//! Loads the policy as a host would, without asking any machine. Hosts with the same classes share one.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bstr::{BStr, BString};

use crate::Site;
use dsau_policy::facts::{self, HostFacts};
use dsau_policy::role_paths::{ROLE_RULES, ROLES, policy_file_in_site};
use dsau_policy::{
    CommandOutput, Context, FileFacts, FileKind, Options, Phase, PolicyError, Program, SiteNames, World, load,
    relative_import, survey,
};
use dsau_rules::BytesPath;

/// The placeholder for what only a host knows, such as the output of a command or the content of a file. A rule that contains the
/// placeholder is not checked any further.
pub(super) const UNKNOWN: &str = dsau_base::template::UNKNOWN_TEXT;
/// Variables whose use is an error unless they are set. If the site has values of these names, they get placeholders here, because the
/// values are added only after loading.
const REQUIRED: [&str; 4] = ["site", "faculty", "sysadm", "timezone"];

pub(super) type Loaded = Rc<Result<Program, Vec<PolicyError>>>;

/// Reads one top file of the policy, such as cfagent.conf, with its imports.
type Reader<'r> = &'r dyn Fn(&BStr, Phase, Context, &mut dyn World) -> Result<Program, Vec<PolicyError>>;

/// What decides the policy of a host.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct PolicyKey {
    pub groups: BTreeSet<String>,
    /// The classes that the host has by its name, and that the policy asks for.
    pub asked: BTreeSet<BString>,
    /// The name of the host, if its policy is not to be shared.
    pub name: Option<String>,
}

#[derive(Default)]
pub(super) struct Policies {
    loaded: RefCell<HashMap<PolicyKey, Loaded>>,
    /// A cache of the files of the policy without their lists of hosts; see [`dsau_policy::Outline::without_host_lists`].
    shortened: RefCell<HashMap<PathBuf, Vec<u8>>>,
    /// The system is taken to be that of this machine.
    system: OnceCell<HostFacts>,
}

impl Site {
    pub(super) fn policy(&self, key: &PolicyKey, name: &str) -> Loaded {
        let mut loaded = self.policies.loaded.borrow_mut();
        // The first attempt uses shortened files, which is faster. After an error, the files are loaded again as they are, so that the
        // messages quote real lines.
        let load = || Rc::new(self.load(key, name, true).or_else(|_| self.load(key, name, false)));
        Rc::clone(loaded.entry(key.clone()).or_insert_with(load))
    }

    /// With `is_shortened`, the lists of hosts are left out of the files. That is faster, but errors may quote lines that the files do
    /// not have.
    fn load(&self, key: &PolicyKey, name: &str, is_shortened: bool) -> Result<Program, Vec<PolicyError>> {
        let read: Reader<'_> = &|file, phase, context, world| load(file, phase, &Options::default(), context, world);
        self.read_policies(key, name, is_shortened, read)
            .map(|[_, main, _]| main)
    }

    /// The policies of update.conf, cfagent.conf and cfservd.conf, with the variables of one host and the imports of all.
    pub(super) fn survey_policies(&self, key: &PolicyKey, name: &str) -> [Program; 3] {
        let read: Reader<'_> = &|file, phase, context, world| Ok(survey(file, phase, context, world));
        self.read_policies(key, name, false, read).unwrap_or_default()
    }

    fn read_policies(
        &self,
        key: &PolicyKey,
        name: &str,
        is_shortened: bool,
        read: Reader<'_>,
    ) -> Result<[Program; 3], Vec<PolicyError>> {
        let host = HostFacts {
            short: dsau_base::hosts::HostName::new(name).short().into(),
            full: name.into(),
            ..self.policies.system.get_or_init(HostFacts::of_system).clone()
        };
        let mut initial = facts::initial_context(&host, &facts::now());
        for class in &key.asked {
            initial.define(class);
        }
        for name in REQUIRED.into_iter().filter(|name| self.has_value(name)) {
            initial.set(format!("global.{name}"), UNKNOWN);
        }

        let mut world = Nowhere {
            site: self,
            is_server: false,
            is_shortened: false,
        };
        let update = read("update.conf".into(), Phase::Update, initial.clone(), &mut world)?;

        // The main phase inherits the variables of the update phase, but not its classes.
        let mut context = update.context.clone();
        for class in context.classes().iter().filter(|class| !initial.has(class)) {
            context.undefine(class);
        }

        // The outline has already decided which groups the host is in.
        for group in &self.groups {
            if key.groups.contains(group) || initial.has(group) {
                context.define(group);
            } else {
                context.negate(group);
            }
        }

        world.is_shortened = is_shortened;
        let main = read("cfagent.conf".into(), Phase::Main, context, &mut world)?;

        world.is_server = true;
        world.is_shortened = false;
        let server = read("cfservd.conf".into(), Phase::Server, initial, &mut world)?;
        Ok([update, main, server])
    }
}

/// A machine on which nothing runs, and about which nothing is known.
struct Nowhere<'s> {
    site: &'s Site,
    /// Set while cfservd.conf is read. Every file is then taken to exist, because that policy names programs that must exist.
    is_server: bool,
    /// Files are read without their lists of hosts, because the groups are decided already.
    is_shortened: bool,
}

fn unknown_output() -> io::Result<CommandOutput> {
    Ok(CommandOutput {
        text: UNKNOWN.into(),
        ..CommandOutput::default()
    })
}

impl World for Nowhere<'_> {
    fn read_policy(&mut self, name: &BStr) -> io::Result<(PathBuf, Vec<u8>)> {
        let tree = &self.site.tree;
        let name = relative_import(name);
        let path = Path::new("inputs").join(name.as_path());
        let shown = PathBuf::from(if name.starts_with(b"/") {
            tree.name(name)
        } else {
            policy_file_in_site(&tree.name(name))
        });
        // Only the host has such a file, or knows its name, so an empty policy stands in for it.
        if name.starts_with(b"/") || name.contains(&b'$') {
            return Ok((shown, b"control:".into()));
        }

        let mut shortened = self.site.policies.shortened.borrow_mut();
        if let Some(text) = shortened.get(&path)
            && self.is_shortened
        {
            return Ok((shown, text.clone()));
        }

        match tree.read_policy(name.as_ref()) {
            Ok(text) if self.is_shortened => {
                let text = self.site.outline.without_host_lists(text);
                Ok((shown, shortened.entry(path).or_insert(text).clone()))
            }
            read => read.map(|text| (shown, text)),
        }
    }

    fn roles_beside(&self, _: &Path) -> Option<PathBuf> {
        Some(Path::new("..").join(ROLES))
    }

    /// Only the rules of roles: each host adds its own values and defaults.
    fn files_below(&self, dir: &Path) -> io::Result<Vec<BString>> {
        if !dir.ends_with(ROLES) {
            return Ok(Vec::new());
        }
        let outline = &self.site.outline;
        Ok(outline
            .roles()
            .iter()
            .filter(|role| outline.uses_role(role))
            .map(|role| format!("{role}/{ROLE_RULES}").into())
            .collect())
    }

    fn runs_commands(&self) -> bool {
        false
    }

    fn has_values(&self) -> bool {
        false
    }

    fn env(&self, _: &BStr) -> Option<BString> {
        None
    }

    fn run(&mut self, _: &BStr, _: bool) -> io::Result<CommandOutput> {
        unknown_output()
    }

    fn lstat(&self, _: &BStr) -> Option<FileFacts> {
        self.is_server.then_some(FileFacts {
            kind: FileKind::Plain,
            atime: 0,
            mtime: 0,
            ctime: 0,
        })
    }

    fn read_file(&self, _: &BStr, _: usize) -> io::Result<Vec<u8>> {
        Ok(UNKNOWN.into())
    }

    fn user_exists(&self, _: &BStr) -> bool {
        false
    }

    fn group_exists(&self, _: &BStr) -> bool {
        false
    }

    fn in_netgroup(&self, _: &BStr) -> bool {
        false
    }

    fn addresses(&self) -> Vec<IpAddr> {
        Vec::new()
    }

    fn run_module(&mut self, _: &BStr, _: &BStr, _: &BStr) -> Option<io::Result<CommandOutput>> {
        Some(Ok(CommandOutput::default()))
    }

    fn read_tcp(&mut self, _: &BStr, _: u16, _: &BStr, _: usize) -> io::Result<Vec<u8>> {
        Ok(UNKNOWN.into())
    }

    fn random(&mut self, low: u64, _: u64) -> u64 {
        low
    }

    fn verbose(&mut self, _: &str) {}
}
