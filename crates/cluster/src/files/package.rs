//! Reads a package file: a legacy one, which names control scripts, or a modular one.

use std::path::PathBuf;

use super::access::AccessReader;
use super::keywords::{Keyword, PACKAGE};
use super::line::{Entry, entries, problem};
use super::modular::{self, add_service};
use super::{Checked, Notes, Problem, check, is_blank, look_up, modules, needs, start};
use crate::model::{
    Dependency, DependencyLocation, FailbackPolicy, FailoverPolicy, Modules, PackageConfig, PackageNodes, PackageType,
    Spanned, Thousandths, Weight,
};

/// Reads a package file and checks what can be checked without the cluster. `file` is its name for messages.
///
/// # Errors
/// All that is wrong with it, in the order of its lines.
pub fn read_package(file: &str, bytes: &[u8]) -> Result<Checked<PackageConfig>, Vec<Problem>> {
    let (mut entries, errors) = entries(file, bytes);
    let start = start(file);
    let mut config = PackageConfig::new(Spanned::new(String::new(), start.clone()), PathBuf::new());
    config.nodes = PackageNodes::Named(Vec::new());
    let mut reader = Reader {
        config,
        access: AccessReader::default(),
        dependencies: Vec::new(),
        modules: is_modular(&entries).then(Modules::default),
        notes: Notes {
            errors,
            ..Notes::default()
        },
    };

    // Some lines depend on others that may come later, so those values are looked up first.
    let value_of = |keyword: &'static str| {
        entries
            .iter()
            .filter(move |entry| entry.keyword == keyword)
            .map(Entry::string)
    };
    let name = value_of("PACKAGE_NAME").next().unwrap_or_default();
    // A toolkit is a module from elsewhere, such as `tkit/nfs/nfs`, which brings its own script and parameters.
    let has_toolkit = value_of("MODULE_NAME").any(|module| !module.starts_with("sg/") && !module.starts_with("dsau/"));
    let module_names: Vec<Spanned<String>> = entries
        .iter()
        .filter(|entry| entry.keyword == "MODULE_NAME")
        .map(|entry| entry.spanned(entry.string()))
        .collect();

    // A legacy file must have no parameters of modular packages. They are taken out, and reported in one error.
    if reader.modules.is_none() {
        let modular: Vec<Entry> = entries.extract_if(.., |entry| is_modular_only(entry)).collect();
        reader.notes.errors.extend(refuse_modular(&modular));
    }
    for mut entry in entries {
        if let Err(error) = reader.line(&mut entry, &name, has_toolkit) {
            reader.notes.errors.push(error);
        }
    }
    reader.finish_dependencies();
    reader.notes.check_value();

    let Reader {
        mut config,
        access,
        mut notes,
        modules,
        ..
    } = reader;
    config.access = access.finish(&mut notes);
    if let Some(modules) = modules {
        config.make_modular(modules);
    }
    notes.warnings.extend(idle_modules(&config, &module_names));

    if config.kind == PackageType::SystemMultiNode {
        if let PackageNodes::Named(nodes) = &config.nodes
            && let Some(node) = nodes.first()
        {
            let warning = "a SYSTEM_MULTI_NODE package runs on all nodes: NODE_NAME has no effect";
            let hint = Some("write 'NODE_NAME *'".to_string());
            notes.warnings.push(problem(&node.pos, warning).with_hint(hint));
        }
        config.nodes = PackageNodes::Any;
    }

    if notes.errors.is_empty() && is_blank(bytes) {
        notes.errors.push(problem(&start, "the file is empty"));
    }
    if notes.errors.is_empty() {
        check::package(&config, &start, &mut notes);
    }
    notes.finish(config, bytes)
}

/// One warning for the modules that are not built in and have no script in OPERATION_SEQUENCE.
fn idle_modules(config: &PackageConfig, module_names: &[Spanned<String>]) -> Option<Problem> {
    let scripts: Vec<_> = config.modules.iter().flat_map(Modules::toolkit_scripts).collect();
    let is_run = |module: &str| {
        // The script of `tkit/nfs/nfs` is in a directory `tkit/nfs`, or has the name of the module.
        let (directory, name) = module.rsplit_once('/').unwrap_or((module, module));
        let belongs_to_module = |script: &&Spanned<PathBuf>| {
            script.to_string_lossy().contains(&format!("/{directory}/"))
                || script.file_stem().is_some_and(|stem| stem == name)
        };
        let is_built_in = modules::BASE_MODULES
            .iter()
            .chain(modules::MODULES)
            .any(|known| known.name == module);
        is_built_in || scripts.iter().any(belongs_to_module)
    };
    let idle: Vec<_> = module_names
        .iter()
        .filter(|module| !module.is_empty() && !is_run(module))
        .collect();
    let names: Vec<&str> = idle.iter().map(|module| module.as_str()).collect();
    let (noun, subject) = if names.len() == 1 {
        ("module", "it does")
    } else {
        ("modules", "they do")
    };
    let warning = format!(
        "nothing runs the {noun} {}: the package will lack what {subject}",
        names.join(", ")
    );
    let hint = "name the script of a toolkit with operation_sequence, or do its work in an external_script";
    Some(problem(&idle.first()?.pos, warning).with_hint(Some(hint.to_string())))
}

fn is_modular_only(entry: &Entry) -> bool {
    let shared = PACKAGE.iter().any(|keyword| keyword.name == entry.keyword);
    modular::is_variable(entry) || (modular::parameter(entry).is_some() && !shared)
}

/// Whether a file is that of a modular package. Such a file names no control script. To tell it from a legacy file that lacks its
/// scripts, it must also have a parameter of modular packages, or spell `package_name` in lower case.
fn is_modular(entries: &[Entry]) -> bool {
    let script = |entry: &Entry| ["RUN_SCRIPT", "HALT_SCRIPT"].contains(&entry.keyword.as_str());
    let modular = |entry: &Entry| {
        modular::is_variable(entry) || modular::parameter(entry).is_some() || entry.word == "package_name"
    };
    !entries.iter().any(script) && entries.iter().any(modular)
}

/// One error for all parameters of modular packages in a legacy file.
fn refuse_modular(entries: &[Entry]) -> Option<Problem> {
    let first = entries.first()?;
    let wrong = format!(
        "{} is a parameter of modular packages, which have no RUN_SCRIPT or HALT_SCRIPT",
        first.word
    );
    let hint = "remove those two lines, or move this setting to the script".to_string();
    Some(problem(&first.pos, wrong).with_hint(Some(hint)))
}

struct Reader {
    config: PackageConfig,
    access: AccessReader,
    dependencies: Vec<UnfinishedDependency>,
    /// Set if the file is a modular one.
    modules: Option<Modules>,
    notes: Notes,
}

struct UnfinishedDependency {
    name: Spanned<String>,
    /// The other package, and whether it must be up.
    condition: Option<(Spanned<String>, bool)>,
    location: Option<DependencyLocation>,
}

impl Reader {
    /// Reads one line. `has_toolkit` says that the file names a module that is not ours, so it may have any parameter.
    fn line(&mut self, entry: &mut Entry, package: &str, has_toolkit: bool) -> Result<(), Problem> {
        let Some(modules) = &mut self.modules else {
            return look_up(entry, PACKAGE).and_then(|keyword| self.take(entry, keyword));
        };
        if modular::is_variable(entry) {
            return modular::take_variable(modules, entry, &mut self.notes);
        }
        let paths = [
            "SCRIPT_LOG_FILE",
            "OPERATION_SEQUENCE",
            "EXTERNAL_SCRIPT",
            "EXTERNAL_PRE_SCRIPT",
        ];
        if paths.contains(&entry.keyword.as_str()) {
            entry.value.value = modules::expand(&entry.value, package);
        }

        match modular::parameter(entry) {
            Some(keyword) if keyword.inert => self.take(entry, keyword),
            Some(keyword) => modular::take(modules, &mut self.config.services, entry, keyword, &mut self.notes),
            None => match look_up(entry, PACKAGE) {
                Ok(keyword) => self.take(entry, keyword),
                // An unknown keyword is taken for a parameter of the toolkit, unless the error has a hint, as for a misspelling.
                Err(unknown) if has_toolkit && unknown.hint.is_none() => {
                    modular::take_variable(modules, entry, &mut self.notes)
                }
                Err(unknown) => Err(unknown),
            },
        }
    }

    fn take(&mut self, entry: &Entry, keyword: &'static Keyword) -> Result<(), Problem> {
        if keyword.inert {
            let inert = self.notes.inert(entry, keyword);
            self.config.inert.push(inert);
            return Ok(());
        }
        self.notes.once(entry)?;

        let config = &mut self.config;
        match keyword.name {
            "PACKAGE_NAME" => config.name = entry.spanned(entry.package_name()?),
            "PACKAGE_DESCRIPTION" => config.description = Some(entry.text()?.to_string()),
            "PACKAGE_TYPE" => {
                config.kind = entry.choice(&[
                    ("FAILOVER", PackageType::Failover),
                    ("MULTI_NODE", PackageType::MultiNode),
                    ("SYSTEM_MULTI_NODE", PackageType::SystemMultiNode),
                ])?;
            }
            "FAILOVER_POLICY" => {
                config.failover_policy = entry.choice(&[
                    ("CONFIGURED_NODE", FailoverPolicy::ConfiguredNode),
                    ("MIN_PACKAGE_NODE", FailoverPolicy::MinPackageNode),
                    ("SITE_PREFERRED", FailoverPolicy::SitePreferred),
                    ("SITE_PREFERRED_MANUAL", FailoverPolicy::SitePreferredManual),
                ])?;
            }
            "FAILBACK_POLICY" => {
                config.failback_policy = entry.choice(&[
                    ("MANUAL", FailbackPolicy::Manual),
                    ("AUTOMATIC", FailbackPolicy::Automatic),
                ])?;
            }
            "NODE_NAME" => self.node(entry)?,
            "AUTO_RUN" => config.auto_run = entry.yes_no()?,
            "NODE_FAIL_FAST_ENABLED" => config.node_fail_fast = entry.yes_no()?,
            "RUN_SCRIPT" => config.run_script = entry.spanned(entry.path()?),
            "RUN_SCRIPT_TIMEOUT" => config.run_timeout = entry.timeout()?,
            "HALT_SCRIPT" => config.halt_script = entry.spanned(entry.path()?),
            "HALT_SCRIPT_TIMEOUT" => config.halt_timeout = entry.timeout()?,
            "FAILURE_TIMEOUT" => config.failure_timeout = entry.timeout()?,
            "SCRIPT_LOG_FILE" => config.log = Some(entry.path()?),
            "PRIORITY" => {
                config.priority = match entry.word()? {
                    word if word.eq_ignore_ascii_case("NO_PRIORITY") => None,
                    _ => Some(entry.spanned(entry.number(1, 3000)? as u16)),
                };
            }
            "SERVICE_NAME" => {
                add_service(&mut config.services, entry)?;
            }
            "SERVICE_FAIL_FAST_ENABLED" => {
                let fail_fast = entry.yes_no()?;
                needs(config.services.last_mut(), entry, "SERVICE_NAME")?.fail_fast = fail_fast;
            }
            "SERVICE_HALT_TIMEOUT" => {
                let timeout = entry.seconds()?;
                needs(config.services.last_mut(), entry, "SERVICE_NAME")?.halt_timeout = timeout;
            }
            "SUBNET" => config.subnets.push(entry.spanned(entry.subnet()?)),
            "DEPENDENCY_NAME" | "DEPENDENCY_CONDITION" | "DEPENDENCY_LOCATION" => self.dependency(entry)?,
            "WEIGHT_NAME" => {
                let name = entry.spanned(entry.word()?.to_string());
                let value = Thousandths(0);
                config.weights.push(Weight { name, value });
                self.notes.needs_value(entry, "WEIGHT_VALUE");
            }
            "WEIGHT_VALUE" => {
                self.notes.no_value = None;
                let value = entry.thousandths()?;
                needs(config.weights.last_mut(), entry, "WEIGHT_NAME")?.value = value;
            }
            _ => self.access.take(entry)?,
        }
        Ok(())
    }

    fn node(&mut self, entry: &Entry) -> Result<(), Problem> {
        let any = entry.word()? == "*";
        match &mut self.config.nodes {
            PackageNodes::Named(nodes) if any && nodes.is_empty() => self.config.nodes = PackageNodes::Any,
            PackageNodes::Named(nodes) if !any => {
                let name = entry.spanned(entry.node_name()?);
                if let Some(first) = nodes.iter().find(|node| **node == name) {
                    let line = first.pos.line;
                    return Err(entry.wrong(format!("the node '{name}' is already specified on line {line}")));
                }
                nodes.push(name);
            }
            _ => return Err(entry.wrong("NODE_NAME * cannot be combined with other nodes: it already includes them")),
        }
        Ok(())
    }

    fn dependency(&mut self, entry: &Entry) -> Result<(), Problem> {
        if entry.keyword == "DEPENDENCY_NAME" {
            self.dependencies.push(UnfinishedDependency {
                name: entry.spanned(entry.word()?.to_string()),
                condition: None,
                location: None,
            });
            return Ok(());
        }

        let dependency = needs(self.dependencies.last_mut(), entry, "DEPENDENCY_NAME")?;
        if entry.keyword == "DEPENDENCY_LOCATION" {
            dependency.location = Some(entry.choice(&[
                ("SAME_NODE", DependencyLocation::SameNode),
                ("ANY_NODE", DependencyLocation::AnyNode),
                ("DIFFERENT_NODE", DependencyLocation::DifferentNode),
                ("ALL_NODES", DependencyLocation::AllNodes),
            ])?);
            return Ok(());
        }

        let wrong = || entry.wrong("DEPENDENCY_CONDITION must be PACKAGE = UP or PACKAGE = DOWN");
        let (package, state) = entry.text()?.split_once('=').ok_or_else(wrong)?;
        let package = package.trim();
        let state = state.trim();
        let up = state.eq_ignore_ascii_case("UP");
        if package.is_empty() || package.contains(char::is_whitespace) || !(up || state.eq_ignore_ascii_case("DOWN")) {
            return Err(wrong());
        }
        dependency.condition = Some((entry.spanned(package.to_string()), up));
        Ok(())
    }

    fn finish_dependencies(&mut self) {
        for UnfinishedDependency {
            name,
            condition,
            location,
        } in std::mem::take(&mut self.dependencies)
        {
            let missing = match (condition, location) {
                (Some((package, up)), Some(location)) => {
                    self.config.dependencies.push(Dependency {
                        name,
                        package,
                        up,
                        location,
                    });
                    continue;
                }
                (None, _) => "DEPENDENCY_CONDITION",
                (_, None) => "DEPENDENCY_LOCATION",
            };
            let message = format!("the dependency '{name}' has no {missing}");
            self.notes.errors.push(problem(&name.pos, message));
        }
    }
}
