//! The options that choose hosts and say how they are reached.

use clap::ArgMatches;

use dsau_base::diag::Fail;
use dsau_base::sys::Paths;
use dsau_fanout::ssh::MultiplexOptions;

/// Without `--mux`, connections are kept for runs on up to this many hosts: each kept one is an ssh process of 1.4 MiB.
const MAX_KEPT_BY_DEFAULT: usize = 64;

#[derive(clap::Args)]
pub struct TargetOptions {
    /// The hosts: n[1-10,12], a,b, @group, ^FILE, /regex/, '-' for standard input; may be given again
    #[arg(short = 'w', long, value_name = "LIST", allow_hyphen_values = true)]
    pub hosts: Vec<String>,
    /// Leave these hosts out
    #[arg(short = 'x', long, value_name = "LIST")]
    pub exclude: Vec<String>,
    /// Serve this many hosts at once [default: by cores and limits, 32 to 128]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub fanout: Option<u32>,
    /// Give up a host that does not answer [default: 10]
    #[arg(short = 't', long, value_name = "SECONDS")]
    pub connect_timeout: Option<u32>,
    /// End a command that takes longer [default: no limit]
    #[arg(short = 'u', long, value_name = "SECONDS")]
    pub command_timeout: Option<u32>,
    /// Log in as this user where the list names none
    #[arg(short = 'l', long, value_name = "USER")]
    pub user: Option<String>,
    /// Give ssh this option of ssh_config; may be given again
    #[arg(long, value_name = "KEY=VALUE")]
    pub ssh_option: Vec<String>,
    /// Only print the selected hosts, one per line; contact none
    #[arg(short = 'q', long)]
    pub dry_run: bool,
    /// Keep the connections for the next command, however many, whatever ssh_config says about it
    #[arg(long, overrides_with = "no_mux")]
    mux: bool,
    /// Use no connection that was kept, and keep none [default: keep those of up to 64 hosts]
    #[arg(long, overrides_with = "mux")]
    no_mux: bool,
    /// Close a kept connection after this many idle seconds [default: 60]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..=86400))]
    persist: Option<u32>,
    /// Commands come from a prompt: the pauses between them are longer.
    #[arg(skip)]
    pub interactive: bool,
}

impl TargetOptions {
    /// Connection sharing from `--mux`, `--no-mux` and `--persist`.
    pub fn kept_connections(&self, hosts: usize, local: bool) -> Result<Option<MultiplexOptions>, Fail> {
        let is_wanted = !self.no_mux && (self.mux || hosts <= MAX_KEPT_BY_DEFAULT);
        if local || !is_wanted {
            return Ok(None);
        }
        let default = if self.interactive { 600 } else { 60 };
        let seconds = self.persist.unwrap_or(default);
        match MultiplexOptions::prepare(&Paths::from_env(), seconds, self.mux) {
            Ok(keep) => Ok(Some(keep)),
            // It is an error only if the user has asked for kept connections.
            Err(why) if self.mux => Err(Fail::usage("cannot keep connections open").because(why)),
            Err(_) => Ok(None),
        }
    }
}

/// The list of hosts that stands last on a command line with [`TargetOptions`].
pub fn last_list(matches: &ArgMatches) -> Option<&str> {
    let last = |name: &str| {
        let at = matches.indices_of(name)?.next_back()?;
        let text = matches.get_many::<String>(name)?.next_back()?;
        Some((at, text.as_str()))
    };
    let lists = [last("hosts"), last("exclude")];
    // The pairs begin with the position on the command line, so the greatest pair is the last list.
    lists.into_iter().flatten().max().map(|(_, text)| text)
}
