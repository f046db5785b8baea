//! POSIX shell scripts that run as root on clients and cluster members; each file describes its arguments. Data comes as
//! arguments and standard input, never as part of a script. `DSAU_ROOT` is a prefix of all paths, as in the tools.

/// Exit status: dsau is not installed.
pub const NOT_INSTALLED: i32 = 90;
/// Exit status: not logged in as root.
pub const NOT_ROOT: i32 = 91;
/// Exit status of [`PREPARE`]: /etc/hosts has another address for the master.
pub const OTHER_ADDRESS: i32 = 92;
/// Exit status of [`SET_UP`]: only the run of cfagent failed.
pub const AGENT_FAILED: i32 = 93;
/// Exit statuses of [`INSTALL_PROGRAMS`] and [`INSTALL_PACKAGE`], which have then changed nothing.
pub const BUSY: i32 = 94;
pub const POLICY_REFUSED: i32 = 95;

pub const INSPECT: &str = concat!(include_str!("daemons.sh"), include_str!("inspect.sh"));
pub const DESCRIBE_PACKAGE: &str = include_str!("describe_package.sh");
pub const INSTALL_PROGRAMS: &str = concat!(
    include_str!("daemons.sh"),
    include_str!("installation.sh"),
    include_str!("install_programs.sh")
);
pub const INSTALL_PACKAGE: &str = concat!(
    include_str!("daemons.sh"),
    include_str!("installation.sh"),
    include_str!("install_package.sh")
);
pub const PREVIEW: &str = concat!(include_str!("daemons.sh"), include_str!("preview.sh"));
pub const FIREWALL: &str = include_str!("firewall.sh");
pub const FIRST_RUN: &str = include_str!("first_run.sh");
pub const STOP_SCHEDULE: &str = concat!(include_str!("stop_schedule.sh"), "stop_schedule\n");
pub const PROBE: &str = include_str!("probe.sh");
pub const SURVEY: &str = concat!(include_str!("sshd.sh"), include_str!("survey.sh"));
pub const PROBE_MASTER: &str = include_str!("probe_master.sh");
pub const STOP_ANSWERING: &str = include_str!("stop_answering.sh");
pub const AUTHORIZE_LINK: &str = concat!(
    include_str!("sshd.sh"),
    include_str!("link_keys.sh"),
    include_str!("link_account.sh"),
    include_str!("authorize_link.sh")
);
/// Unlike the others, this script may run without root, and on a system without dsau.
pub const JUMP: &str = concat!(
    include_str!("sshd.sh"),
    include_str!("link_keys.sh"),
    include_str!("link_account.sh"),
    include_str!("jump.sh")
);
pub const CHECK_LINK: &str = include_str!("check_link.sh");
pub const PREPARE: &str = concat!(
    include_str!("hosts_file.sh"),
    include_str!("master_key.sh"),
    include_str!("link_keys.sh"),
    include_str!("prepare.sh")
);
pub const UNDO: &str = concat!(
    include_str!("hosts_file.sh"),
    include_str!("master_key.sh"),
    include_str!("link_keys.sh"),
    include_str!("stop_schedule.sh"),
    include_str!("undo.sh")
);
pub const TRUST: &str = include_str!("trust.sh");
pub const TRUST_ONLY: &str = concat!(include_str!("trust.sh"), include_str!("distrust_others.sh"));
pub const DISTRUST: &str = include_str!("distrust.sh");
pub const RECEIVE: &str = concat!(include_str!("unpack.sh"), include_str!("receive.sh"));
pub const WRITE_FILE: &str = include_str!("write_file.sh");
pub const SET_UP: &str = concat!(include_str!("set_up.sh"), include_str!("first_run.sh"));
pub const START: &str = include_str!("start.sh");
pub const FORGET: &str = concat!(
    include_str!("master_key.sh"),
    include_str!("link_keys.sh"),
    include_str!("stop_schedule.sh"),
    include_str!("forget.sh")
);
pub const STANDING: &str = concat!(include_str!("master_key.sh"), include_str!("standing.sh"));
pub const MEMBER_KEY: &str = include_str!("member_key.sh");
pub const READ_FILE: &str = include_str!("read_file.sh");
pub const REMOVE_FILE: &str = include_str!("remove_file.sh");
pub const COPY_RUN: &str = concat!(include_str!("unpack.sh"), include_str!("copy_run.sh"));
pub const RUN_STATE: &str = include_str!("run_state.sh");
pub const END_RUN: &str = include_str!("end_run.sh");
pub const REPLAY: &str = include_str!("replay.sh");
pub const STAGE_KEY: &str = include_str!("stage_key.sh");
pub const UNSTAGE_KEY: &str = include_str!("unstage_key.sh");
pub const SWITCH_KEY: &str = concat!(
    include_str!("master_key.sh"),
    include_str!("switch_master_key.sh"),
    include_str!("trust.sh"),
    include_str!("switch_key.sh")
);
pub const FACTS: &str = include_str!("facts.sh");
pub const CHECK_STORAGE: &str = include_str!("check_storage.sh");
pub const ACTIVATE_GROUP: &str = include_str!("activate_group.sh");
pub const STORE_PACKAGE: &str = include_str!("store_package.sh");
pub const RESTORE_MEMBER: &str = include_str!("restore_member.sh");
pub const REQUIRE_AGE: &str = include_str!("require_age.sh");
pub const PREPARE_COLLECTOR: &str = include_str!("prepare_collector.sh");
