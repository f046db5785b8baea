//! The main phase, and the options that only ask about its policy.

use bstr::{BString, ByteSlice};

use super::ending::End;
use super::messages::say_classes;
use super::{AgentRun, EarlyExit, unread_policy};
use crate::reporting::event::Event;
use crate::reporting::report::{Level, Report};
use crate::rules::owner;
use crate::run::{Run, RunParts, settings, statistics};
use dsau_policy::{Context, Phase, PolicyError, Pos, Section};
use dsau_transfer::state::Classes;

impl AgentRun<'_> {
    pub(super) fn main(&mut self, mut context: Context, looks_only: bool) -> Result<(), EarlyExit> {
        let parts = self.parts()?;
        let options = parts.options;
        if !looks_only {
            statistics::look_at_machine(&mut parts.state, &mut context);
        }
        if let (false, Some(store)) = (looks_only, parts.state.store()) {
            let now = parts.now.timestamp().as_second();
            if let Ok((classes, _)) = store.read::<Classes>(Classes::FILE) {
                for class in classes.holding(now) {
                    context.define(<Vec<u8> as bstr::ByteVec>::unescape_bytes(class));
                }
            }
        }

        if !looks_only {
            follow_identity(parts, &mut context);
        }
        settings::ignore_interfaces(&mut context, parts.machine);
        let entry = options.file.clone().unwrap_or_else(|| "cfagent.conf".into());
        let program = self.load(&entry.to_str_lossy(), Phase::Main, context)?.program;
        if options.file.is_some() && program.files.is_empty() {
            return Err(self.no_such_policy(&entry)?);
        }

        let parts = self.parts()?;
        if parts.report.shows(Level::Verbose) {
            say_classes(&mut parts.report, &program.context);
        }
        if options.print_sysadm {
            let sysadm = program
                .context
                .get("sysadm")
                .map(|text| program.context.expand(text.as_bstr()));
            parts.report.bare(Level::Error, &sysadm.unwrap_or_default());
            return Ok(());
        }

        if options.print_schedule {
            for class in program.context.list("schedule") {
                parts.report.bare(Level::Error, format!("[{class}]").as_bytes());
            }
            return Ok(());
        }
        if options.parse_only {
            return self.keep(program);
        }
        check_access(&mut parts.report, &program.context)?;

        if options.checks_health {
            let run = Run::new(self.parts.take().ok_or(EarlyExit(5))?, Phase::Main, program);
            self.results.unhealthy = (self.actions.unhealthy_services)(&run);
            self.parts = run.into_parts().map(|(parts, _)| parts);
            return Ok(());
        }
        if !options.if_class.is_empty() && !options.if_class.iter().any(|class| program.context.has(class)) {
            let classes = bstr::join(" ", &options.if_class);
            let text = format!(
                "nothing relevant to do here: none of the classes {} is defined",
                classes.as_bstr()
            );
            parts.report.say(Level::Silent, text);
            self.results.end = End::NotConcerned;
            return Ok(());
        }

        if self.duties.previews_push && options.diff {
            let changed = unread_policy::show_changes(self.parts()?, &program);
            self.results.counts.repaired += changed;
        }

        let parts = self.parts()?;
        let nothing = !program.context.has("any");
        if (program.sequence.is_empty() && program.section(Section::Services).next().is_none()) || nothing {
            let file = program
                .files
                .first()
                .map_or_else(|| entry.to_string(), |path| path.display().to_string());
            if !parts.report.levels.no_warnings {
                for text in [
                    "actionsequence is empty",
                    "perhaps cfagent.conf/update.conf have not yet been set up?",
                ] {
                    let line = format!("{}:{file}:1: Warning: {text}", parts.report.prefix());
                    parts.report.complain(&line);
                }
            }

            if options.query.is_none() {
                // With status 0, the caller would take this run for a success.
                if program.files.is_empty() && (options.pushed || options.exit_status) {
                    self.results.status = 1;
                }
                return Ok(());
            }
        }

        if let Some(names) = &options.query {
            for name in names {
                let value = program.context.expand(format!("$({name})").as_bytes().as_bstr());
                parts.report.bare(Level::Error, format!("{name}={value}").as_bytes());
            }
            return Ok(());
        }

        let is_current = !self.results.outdated && self.results.counts.failed == 0;
        self.parts()?.state.has_current_policy = is_current;
        self.results.site_rules = program.context.site_rules();
        self.phase(program, Phase::Main)?;
        if options.is_whole() {
            self.results.end = End::Whole;
        }
        Ok(())
    }

    /// Reports that the file of `-f` does not exist.
    fn no_such_policy(&mut self, entry: &BString) -> Result<EarlyExit, EarlyExit> {
        let parts = self.parts()?;
        let prefix = parts.report.prefix();
        let done = if parts.options.parse_only { "checked" } else { "done" };
        let mut place = String::new();
        let mut hint = None;
        if !entry.starts_with(b"/") && !entry.starts_with(b".") {
            place = format!(" in {}", parts.machine.inputs().display());
            let here = std::path::Path::new(".").join(crate::BytesPath::as_path(entry));
            hint = here
                .is_file()
                .then(|| format!("to use the one in this directory, specify ./{entry}"));
        }

        let message = format!("there is no policy file {entry}{place}, so nothing was {done}");
        parts.report.complain(&format!("{prefix}: {message}"));
        if let Some(hint) = &hint {
            parts.report.complain(&format!("  hint: {hint}"));
        }

        let pos = Pos {
            file: entry.to_str_lossy().as_ref().into(),
            line: 1,
            col: 1,
        };
        let error = PolicyError {
            pos,
            message,
            hint,
            excerpt: None,
            kind: None,
        };
        parts.report.fault(&error, Event::Error);
        Ok(EarlyExit(1))
    }
}

/// Takes the identity that the update phase has fetched or removed, or would have in a dry run.
fn follow_identity(parts: &mut RunParts<'_>, context: &mut Context) {
    let identity = parts.files.identity(parts.machine.inputs());
    parts.machine.change_host(context, |host| host.identity = identity);
}

/// `access = ( user … )`: the users who may run this policy.
fn check_access(report: &mut Report<'_>, context: &Context) -> Result<(), EarlyExit> {
    let allowed = context.list("access");
    let me = nix::unistd::getuid().as_raw();
    let fits = |user: &BString| owner::uid(user.as_bstr()) == Ok(me);
    if allowed.is_empty() || allowed.iter().any(fits) {
        return Ok(());
    }
    report.error(format_args!(
        "Access denied: user {} is not in the access list of this policy",
        owner::user_name(me)
    ));
    Err(EarlyExit(1))
}
