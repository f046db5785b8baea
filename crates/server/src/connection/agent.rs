//! Runs the agent for cfrun(8) and sends its output line by line.

use std::io;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant, SystemTime};

use bstr::{BStr, BString, ByteSlice};

use super::{ALIVE_INTERVAL, Connection};
use crate::config::Config;
use crate::exec::{self, AgentEvent, RunName};
use crate::files::AccessView;
use crate::session::RequestRefusal;
use dsau_base::sys::Paths;
use dsau_base::sys::process::PUSHED;
use dsau_master::fleet::MAX_REPORT;
use dsau_transfer::state::Transcript;
use dsau_transfer::wire::{self, Code, Reply};

/// How long a line may wait for others. A user watches the output, but a packet for each line of a large tree is costly.
const MAX_DELAY: Duration = Duration::from_millis(10);

impl Connection<'_> {
    /// Starts the agent, or picks up a run that an earlier connection started, and relays its output. The access rules must admit
    /// the agent's program to the client, as they must a file.
    pub(super) fn run_agent(
        &mut self,
        config: &Config,
        id: u32,
        argv: Vec<BString>,
        announce: Option<BString>,
        run: RunName,
    ) -> io::Result<()> {
        let program = argv.first().cloned().unwrap_or_default();
        let admitted = {
            let view = AccessView::new(config, &self.peer, self.session.user(), None);
            view.open(program.as_ref())
        };
        if let Err(refusal) = admitted {
            let log = format!("cfrunCommand {}", refusal.log);
            return self.refuse(id, RequestRefusal::request(Code::Refused, exec::REFUSED, log));
        }

        // Start the agent, or open the transcript of the earlier run.
        let state = Paths::from_env().state();
        let mut started = SystemTime::now();
        let is_earlier = matches!(run, RunName::Earlier(_));
        // The agent marks the lines of its report with this word, which no command that it runs can know.
        let mark = match run {
            RunName::Unnamed => exec::report_mark(),
            RunName::New(mark) | RunName::Earlier(mark) => mark,
        };
        let events = if is_earlier {
            let Ok(transcript) = Transcript::open(&state, &mark) else {
                return self.refuse_resume(id, "the run has left no transcript");
            };
            started = transcript.began().unwrap_or(started);
            exec::resume(transcript)
        } else {
            ::log::info!("{}: runs {}", self.client, bstr::join(" ", &argv).as_bstr());
            let mut env = config.env.clone();
            env.push((PUSHED.into(), mark.clone().into()));
            exec::start(exec::with_launcher(&config.launcher, &env, argv), &env)
        };
        let events = match events {
            Ok(events) => events,
            Err(error) => return self.refuse_start(id, program.as_ref(), &error),
        };

        if let Some(line) = announce {
            self.send_line(id, &line)?;
        }

        // Send the agent's lines until it ends. Lines that begin with the mark make up its report, which is sent at the end.
        let mut report = Vec::new();
        // When the oldest line that is still in the buffer was written.
        let mut unsent_since: Option<Instant> = None;
        loop {
            if unsent_since.is_some_and(|since| since.elapsed() >= MAX_DELAY) {
                unsent_since = None;
                self.channel.flush()?;
            }

            let timeout = match unsent_since {
                Some(since) => MAX_DELAY.saturating_sub(since.elapsed()),
                None => ALIVE_INTERVAL,
            };
            match events.recv_timeout(timeout) {
                Ok(AgentEvent::Line(line)) => {
                    if let Some(piece) = line.strip_prefix(mark.as_bytes()) {
                        let piece = piece.trim_prefix(b" ");
                        if report.len() + piece.len() <= MAX_REPORT {
                            report.extend_from_slice(piece);
                        }
                        continue;
                    }
                    self.send_line(id, &line)?;
                    unsent_since.get_or_insert_with(Instant::now);
                }
                Ok(AgentEvent::Exit(status)) => {
                    if let Some(summary) = exec::run_summary(started) {
                        self.reply(id, &Reply::Ran(summary))?;
                    }
                    if !report.is_empty() {
                        self.reply(id, &Reply::Report(report.into()))?;
                    }
                    self.reply(id, &Reply::Exit { status })?;
                    self.channel.flush()?;
                    Transcript::remove(&state, &mark);
                    return Ok(());
                }
                Ok(AgentEvent::Killed) => return self.refuse_resume(id, "the agent ended without a result"),
                Ok(AgentEvent::Failed(error)) => return self.refuse_start(id, program.as_ref(), &error),
                // The buffered lines are due, and the next pass flushes them.
                Err(RecvTimeoutError::Timeout) if unsent_since.is_some() => {}
                Err(RecvTimeoutError::Timeout) => {
                    self.reply(id, &Reply::Alive)?;
                    self.channel.flush()?;
                }
                Err(RecvTimeoutError::Disconnected) => {
                    return self.refuse_start(id, program.as_ref(), &io::Error::other("the agent exited unexpectedly"));
                }
            }
        }
    }

    fn refuse_start(&mut self, id: u32, program: &BStr, error: &io::Error) -> io::Result<()> {
        let refusal = RequestRefusal::request(
            Code::Failed,
            "the agent cannot be started",
            format!("cfrunCommand {program}: {error}"),
        );
        self.refuse(id, refusal)
    }

    fn refuse_resume(&mut self, id: u32, why: &'static str) -> io::Result<()> {
        self.refuse(
            id,
            RequestRefusal::request(Code::Failed, why, format!("cannot resume a run: {why}")),
        )
    }

    fn send_line(&mut self, id: u32, line: &[u8]) -> io::Result<()> {
        for piece in line.chunks(wire::MAX_TEXT) {
            self.reply(id, &Reply::Line(piece.into()))?;
        }
        Ok(())
    }
}
