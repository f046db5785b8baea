//! Process lists of many hosts, for `cps` and `ckill`.

use std::collections::HashMap;

use regex::Regex;

use dsau_base::diag::Fail;

/// Prints the pid of this shell, `/proc/PID/stat` of each process (for name and exact start time), an empty line, and the
/// output of ps.
pub const LIST: &str = "LC_ALL=C; export LC_ALL; echo $$
for p in /proc/[0-9]*/stat; do read -r s <$p && printf '%s\\n' \"$s\"; done 2>/dev/null; echo
exec ps -ww -eo pid=,ppid=,user:32=,pcpu=,rss=,etimes=,stat=,args=";

#[derive(Clone, Debug, PartialEq)]
pub struct Process {
    pub pid: u32,
    pub parent: u32,
    pub user: String,
    /// Percent of one processor since the process started.
    pub cpu: f64,
    /// In KiB.
    pub rss: u64,
    /// In seconds.
    pub age: u64,
    /// The STAT column of ps.
    pub state: String,
    /// Start time in ticks since boot. With the pid it identifies a process even after the pid is reused.
    pub started: u64,
    /// `comm`: the first 15 bytes of the program name.
    pub name: String,
    /// The command line.
    pub command: String,
}

/// Parses the output of [`LIST`], without the processes of the query itself: shell, ps and their sshd.
pub fn parse(text: &str) -> Vec<Process> {
    let mut lines = text.lines();
    let shell_pid: u32 = lines.next().and_then(|line| line.trim().parse().ok()).unwrap_or(0);
    let mut stats = HashMap::new();
    for line in lines.by_ref().take_while(|line| !line.is_empty()) {
        stats.extend(parse_stat(line));
    }

    let mut all: Vec<Process> = lines.filter_map(|line| parse_ps(line, &mut stats)).collect();
    let parents: HashMap<u32, u32> = all.iter().map(|process| (process.pid, process.parent)).collect();
    // The shell of the query, and its ancestors.
    let mut session = vec![shell_pid];
    while let Some(&parent) = session.last().and_then(|pid| parents.get(pid)) {
        // Pid 1 is not part of the session. The limit ends a loop in malformed output.
        if parent <= 1 || session.len() > 1000 {
            break;
        }
        session.push(parent);
    }
    // The query has replaced its shell by ps, so that is in `session`. Any children of the shell belong to the query too.
    all.retain(|process| !session.contains(&process.pid) && process.parent != shell_pid);
    all
}

/// Pid, name and start time from `/proc/PID/stat`, proc(5). The name is in brackets and may contain brackets itself.
fn parse_stat(line: &str) -> Option<(u32, (String, u64))> {
    let (pid, rest) = line.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    // The start time is field 22, and `rest` begins with field 3.
    let start = rest.split(' ').nth(19)?;
    Some((pid.parse().ok()?, (name.to_string(), start.parse().ok()?)))
}

/// Parses a line of ps, and takes the name and the start time of that process out of `stats`.
fn parse_ps(line: &str, stats: &mut HashMap<u32, (String, u64)>) -> Option<Process> {
    let mut rest = line;
    let mut word = || {
        let text = rest.trim_start();
        let (word, after) = text.split_at(text.find(' ').unwrap_or(text.len()));
        rest = after;
        word
    };
    let pid = word().parse().ok()?;
    let (name, started) = stats.remove(&pid)?;
    let process = Process {
        pid,
        parent: word().parse().ok()?,
        user: word().to_string(),
        cpu: word().parse().ok()?,
        rss: word().parse().ok()?,
        age: word().parse().ok()?,
        state: word().to_string(),
        started,
        name,
        command: String::new(),
    };
    Some(Process {
        command: rest.trim_start().to_string(),
        ..process
    })
}

// The options that select processes. A doc comment would replace the description of the tool.
#[derive(clap::Args)]
pub struct ProcessOptions {
    /// Only processes whose command line this regular expression matches
    #[arg(short = 'm', long = "match", value_name = "REGEX")]
    pattern: Option<String>,
    /// Only processes of this user
    #[arg(short, long, value_name = "USER")]
    owner: Option<String>,
}

pub struct ProcessFilter {
    names: Vec<String>,
    pattern: Option<Regex>,
    owner: Option<String>,
}

impl ProcessFilter {
    /// `names`: exact process names.
    pub fn from_args(options: &ProcessOptions, names: Vec<String>) -> Result<ProcessFilter, Fail> {
        if let Some(owner) = options.owner.as_deref().filter(|owner| owner.contains([',', '=', ' '])) {
            let fail = Fail::usage(format!("-o {owner}: no such user"));
            return Err(fail.hint("pass ps options after '--': cps -- -o pid,comm"));
        }
        let pattern = options.pattern.as_deref().map(Regex::new);
        Ok(ProcessFilter {
            names,
            pattern: pattern
                .transpose()
                .map_err(|error| Fail::usage("-m").because(error.to_string().lines().last().unwrap_or_default()))?,
            owner: options.owner.clone(),
        })
    }

    /// No option restricts the processes.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.pattern.is_none() && self.owner.is_none()
    }

    /// The expression is empty, as from an empty shell variable, and matches every process.
    pub fn has_empty_pattern(&self) -> bool {
        self.pattern.as_ref().is_some_and(|regex| regex.as_str().is_empty())
    }

    pub fn selects(&self, process: &Process) -> bool {
        // The kernel keeps only 15 bytes of a name, so a longer name also matches by its first 15 bytes.
        let has_name = |name: &String| {
            process.name == *name || (name.len() > 15 && name.is_char_boundary(15) && process.name == name[..15])
        };
        (self.names.is_empty() || self.names.iter().any(has_name))
            && self.owner.as_ref().is_none_or(|owner| process.user == *owner)
            && self
                .pattern
                .as_ref()
                .is_none_or(|regex| regex.is_match(&process.command))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> String {
        let mut text = String::from("40\n");
        for (pid, name) in [
            (1, "systemd"),
            (30, "sshd"),
            (40, "sh"),
            (41, "ps"),
            (50, "Web) Content"),
            (60, "sleep"),
        ] {
            text.push_str(&format!("{pid} ({name}) S 0{} 7{pid} 0 0\n", " 0".repeat(17)));
        }

        text.push_str(
            "
    1     0 root                              0.0  9000  86400 Ss   /sbin/init
   30     1 root                              0.0  5000   9000 Ss   sshd: root@notty
   40    30 root                              0.0   900      0 Ss   sh -c x
   41    40 root                              0.0   900      0 R    ps -ww
   50     1 ann                              12.5 80000    120 Sl   /usr/lib/web  --x \"y\"
   60     1 bob                               0.0   700     60 S    sleep 100
",
        );
        text
    }

    #[test]
    fn own_query_is_not_listed() {
        let all = parse(&sample());
        let pids: Vec<u32> = all.iter().map(|process| process.pid).collect();
        assert_eq!(pids, [1, 50, 60]);
        assert_eq!(all[1].name, "Web) Content");
        assert_eq!(all[1].command, "/usr/lib/web  --x \"y\"");
        assert_eq!(all[1].started, 750);
        assert_eq!((all[1].cpu, all[1].rss, all[1].age), (12.5, 80_000, 120));
    }

    #[test]
    fn malformed_output_gives_no_process() {
        for text in [
            "",
            "x",
            "1\n\n",
            "1\n2 a\n\n2\n",
            "1\n2 a\n\n2 1 u x y z\n",
            "99999999999\n\n",
        ] {
            assert!(parse(text).is_empty(), "{text:?}");
        }
    }

    #[test]
    fn names_match_exactly_up_to_15_bytes() {
        let mut process = parse(&sample()).remove(2);
        let filter = |names: &[&str]| ProcessFilter {
            names: names.iter().map(|name| (*name).to_string()).collect(),
            pattern: None,
            owner: None,
        };
        assert!(filter(&["sleep"]).selects(&process));
        assert!(!filter(&["slee"]).selects(&process));
        process.name = "a-very-long-nam".into();
        assert!(filter(&["a-very-long-name-of-a-program"]).selects(&process));
    }
}
