//! Events as SNMP notifications of DSAU-CLUSTER-MIB, sent with snmptrap(1) of Net-SNMP.

use std::process::{Command, Stdio};

use super::{Event, EventKind};
use dsau_base::rcconf::{RcFile, UnknownLines};
use dsau_base::sys::{Paths, clock};

/// dsauClusterMIB
const MIB: &str = ".1.3.6.1.4.1.8072.9999.9999.1";
/// The setting in [`SETTINGS`] that lists the receivers.
const DESTINATIONS: &str = "SNMP_TRAP_DESTINATIONS";
/// The setting that replaces the default SNMPv3 engine ID.
const ENGINE_ID: &str = "SNMP_ENGINE_ID";
const SETTINGS: &str = "/etc/rc.config.d/cmcluster";
/// Version and credentials come from the snmp.conf(5) in this directory, so that they are not on a command line.
const CREDENTIALS: &str = "/etc/cmcluster";

/// The number of the notification in the MIB.
fn notification(kind: EventKind) -> Option<u8> {
    Some(match kind {
        EventKind::Command => return None,
        EventKind::Started => 1,
        EventKind::Moved => 2,
        EventKind::Halted => 3,
        EventKind::Lost => 4,
        EventKind::StartFailed => 5,
        EventKind::HaltFailed => 6,
        EventKind::NodeJoined => 7,
        EventKind::NodeHalted => 8,
        EventKind::NodeFailed => 9,
        EventKind::Restarted => 10,
        EventKind::NotReady => 11,
        EventKind::Ready => 12,
    })
}

/// The arguments of snmptrap after the destination: uptime, notification and variables.
pub(super) fn arguments(cluster: &str, event: &Event) -> Option<Vec<String>> {
    // For an empty uptime, snmptrap fills in that of the system.
    let mut args = vec![String::new(), format!("{MIB}.0.{}", notification(event.kind)?)];
    let cause = Some(event.cause.to_string());
    let fields = [&event.package, &event.from, &event.to, &cause, &event.user];
    let values = fields.into_iter().map(|field| field.as_deref().unwrap_or_default());
    for (index, value) in std::iter::once(cluster).chain(values).enumerate() {
        // A DisplayString is ASCII.
        let value = value.replace(|c: char| !c.is_ascii(), "?");
        // Each variable takes three arguments: its OID, its type (`s` for a string), and its value.
        args.extend([format!("{MIB}.1.{}.0", index + 1), "s".to_string(), value]);
    }
    Some(args)
}

/// The default engine ID of a node, in the text format of RFC 3411 with the enterprise number of Net-SNMP; at most 32 bytes.
pub(super) fn engine_id(node: &str) -> String {
    let name: String = node.bytes().take(27).map(|byte| format!("{byte:02x}")).collect();
    format!("0x80001f8804{name}")
}

/// snmpEngineBoots and snmpEngineTime for a time in milliseconds. Receivers drop traps in which the pair goes back (RFC 3414,
/// section 3.2), as the default of snmptrap does after a reboot.
pub(super) fn engine_clock(time: u64) -> String {
    const DAY: u64 = 24 * 3600;
    // Each day counts as one boot. The time starts at 1, because snmptrap replaces a time of 0.
    format!("{},{}", time / 1000 / DAY + 1, time / 1000 % DAY + 1)
}

/// Sends an event to each destination. It does not wait: resolving a name can take long.
pub(super) fn send(paths: &Paths, cluster: &str, event: &Event) {
    let log = |text: String| dsau_base::log::notice(c"cmcld", &format!("cannot send an SNMP trap: {text}"));
    let file = paths.at(SETTINGS);
    let Some(args) = arguments(cluster, event) else {
        return;
    };
    if !file.exists() {
        return;
    }

    let settings = match RcFile::load(&file, UnknownLines::Keep) {
        Ok(settings) => settings,
        Err(error) => return log(error.to_string()),
    };
    let setting = |name| settings.get(name).map_or_default(ToString::to_string);
    let destinations = setting(DESTINATIONS);
    let mut engine = setting(ENGINE_ID);
    if engine.is_empty() {
        engine = engine_id(&event.origin);
    }
    let clock = engine_clock(clock::milliseconds().unsigned_abs());
    let credentials = paths.at(CREDENTIALS);

    for destination in destinations.split([' ', '\t', ',']).filter(|word| !word.is_empty()) {
        let mut command = Command::new("snmptrap");
        if credentials.join("snmp.conf").exists() {
            command.env("SNMPCONFPATH", &credentials);
            // Versions 1 and 2c ignore these.
            command.args(["-e", &engine, "-E", &engine, "-Z", &clock]);
        } else {
            command.args(["-v", "2c", "-c", "public"]);
        }

        // No MIB is needed for numeric names. Errors go to the system log.
        command.args(["-m", "", "-LS", "4", "d", "--", destination]).args(&args);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if let Err(error) = command.spawn() {
            log(format!("cannot run snmptrap (package snmp): {error}"));
        }
    }
}
