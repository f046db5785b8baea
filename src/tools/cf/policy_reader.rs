//! Reads the policy and the server configuration of a directory, as a run on this machine would.

use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use bstr::ByteSlice;

use dsau_base::sys::Paths;
use dsau_policy::facts::{self, HostFacts, Machine};
use dsau_policy::{self as policy, Context, Phase, PolicyError, Program};
use dsau_server::Config;

/// The facts of this machine, read once for all files.
pub struct PolicyReader<'a> {
    paths: &'a Paths,
    host: HostFacts,
}

impl<'a> PolicyReader<'a> {
    pub fn new(paths: &'a Paths) -> Self {
        let host = HostFacts::detect();
        PolicyReader { paths, host }
    }

    /// The configuration of cfservd; `None` without a cfservd.conf.
    pub fn server(&self, inputs: &Path) -> Result<Option<Config>, Vec<PolicyError>> {
        if !inputs.join("cfservd.conf").exists() {
            return Ok(None);
        }
        let context = facts::initial_context(&self.host, &facts::now());
        let mut machine = Machine::new(self.paths, self.host.clone()).with_inputs(inputs);
        let options = policy::Options::default();
        dsau_server::load("cfservd.conf".into(), &options, context, &mut machine).map(|(config, _)| Some(config))
    }

    /// The programs of update.conf and cfagent.conf.
    pub fn policy(&self, inputs: &Path) -> Result<Vec<Program>, Vec<PolicyError>> {
        let mut initial = facts::initial_context(&self.host, &facts::now());
        let env = std::env::vars_os().map(|(name, value)| (name.into_vec().into(), value.into_vec().into()));
        initial.set_env(env.collect());
        let mut machine = Machine::new(self.paths, self.host.clone()).with_inputs(inputs);
        let options = policy::Options {
            any_section: false,
            keep_text: true,
        };
        let mut read = |file: &str, phase, context: Context| {
            policy::load(file.as_bytes().as_bstr(), phase, &options, context, &mut machine)
        };
        // As in a run, cfagent.conf sees the variables of update.conf, but neither its classes nor its action sequence.
        let update = read("update.conf", Phase::Update, initial.clone())?;
        let mut context = update.context.clone();
        for class in context.classes() {
            if !initial.has(&class) {
                context.undefine(class);
            }
        }
        context.clear_list("actionsequence");
        let main = read("cfagent.conf", Phase::Main, context)?;
        Ok(vec![update, main])
    }
}

/// The master that clients with this policy ask: `policyhost` of update.conf.
pub fn policy_host(programs: &[Program]) -> Option<String> {
    let context = &programs.first().filter(|program| !program.files.is_empty())?.context;
    let name = context.expand(context.get("policyhost")?.as_bstr());
    name.to_str().ok().map(String::from).filter(|name| !name.is_empty())
}
