//! Reads the cluster file.

use super::access::AccessReader;
use super::keywords::{CLUSTER, Keyword};
use super::line::{Entry, entries, problem};
use super::{Checked, Notes, Problem, check, look_up, needs, start};
use crate::model::{
    AddressFamily, ClusterConfig, FenceDevice, Inert, Interface, InterfaceAddress, MonitoredSubnet, Node, QuorumServer,
    Spanned, Thousandths, Weight,
};

/// One second in microseconds, the unit of the times in the file.
const SECOND: u64 = 1_000_000;

/// Keywords that are exempt from the check for duplicates. Keywords that begin a group of lines, such as NODE_NAME, may be repeated
/// without being listed here.
const REPEATED: &[&str] = &[
    "SITE_NAME",
    "NETWORK_INTERFACE",
    "HEARTBEAT_IP",
    "STATIONARY_IP",
    "CLUSTER_LOCK_LUN",
    "FENCE_AGENT",
    "FENCE_PARAMETER",
    "POLLING_TARGET",
];

/// Reads and checks a cluster file. `file` is its name for messages.
///
/// # Errors
/// All that is wrong with it, in the order of its lines.
pub fn read_cluster(file: &str, bytes: &[u8]) -> Result<Checked<ClusterConfig>, Vec<Problem>> {
    let (entries, errors) = entries(file, bytes);
    let mut reader = Reader {
        config: ClusterConfig::new(Spanned::new(String::new(), start(file))),
        access: AccessReader::default(),
        extension: None,
        notes: Notes {
            errors,
            ..Notes::default()
        },
    };
    for mut entry in entries {
        if let Err(error) = look_up(&mut entry, CLUSTER).and_then(|keyword| reader.take(&entry, keyword)) {
            reader.notes.errors.push(error);
        }
    }
    reader.notes.check_value();

    let Reader {
        mut config,
        access,
        extension,
        mut notes,
    } = reader;
    config.access = access.finish(&mut notes);
    if let Some(extension) = extension {
        match &mut config.quorum_server {
            Some(server) => server.timeout_extension = extension.value,
            None => notes
                .errors
                .push(problem(&extension.pos, "QS_TIMEOUT_EXTENSION needs a QS_HOST")),
        }
    }

    // These checks look at the whole file. After an error in a line, they would report the consequences of that error.
    if notes.errors.is_empty() {
        check::cluster(&config, &mut notes);
    }
    notes.finish(config, bytes)
}

struct Reader {
    config: ClusterConfig,
    access: AccessReader,
    /// QS_TIMEOUT_EXTENSION, which may stand before QS_HOST.
    extension: Option<Spanned<std::time::Duration>>,
    notes: Notes,
}

impl Reader {
    /// The node that a line belongs to, which is that of the last NODE_NAME. If there has been none, this fails and adds a nameless node,
    /// so that the following lines do not report the same error again.
    fn node(&mut self, entry: &Entry) -> Result<&mut Node, Problem> {
        if self.config.nodes.is_empty() {
            self.config.nodes.push(Node::new(entry.spanned(String::new())));
            return needs(None, entry, "NODE_NAME");
        }
        needs(self.config.nodes.last_mut(), entry, "NODE_NAME")
    }

    fn take(&mut self, entry: &Entry, keyword: &'static Keyword) -> Result<(), Problem> {
        if keyword.inert {
            let inert = self.notes.inert(entry, keyword);
            self.keep_inert(inert);
            return Ok(());
        }
        if !REPEATED.contains(&keyword.name) {
            self.notes.once(entry)?;
        }

        let config = &mut self.config;
        match keyword.name {
            "CLUSTER_NAME" => {
                config.name = entry.spanned(entry.cluster_name()?);
            }
            "HOSTNAME_ADDRESS_FAMILY" => {
                config.address_family = entry.choice(&[
                    ("IPV4", AddressFamily::Ipv4),
                    ("IPV6", AddressFamily::Ipv6),
                    ("ANY", AddressFamily::Any),
                ])?;
            }
            "QS_HOST" => {
                let host = entry.word()?;
                if !host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:".contains(c)) {
                    return Err(entry.wrong(format!("QS_HOST must be a hostname or an address, not '{host}'")));
                }
                config.quorum_server = Some(QuorumServer::new(entry.spanned(host.to_string())));
            }
            "QS_TIMEOUT_EXTENSION" => {
                let time = match entry.word()? {
                    "0" => std::time::Duration::ZERO,
                    _ => entry.micros(SECOND / 10, 300 * SECOND)?,
                };
                self.extension = Some(entry.spanned(time));
            }
            "SITE_NAME" => config.sites.push(entry.spanned(entry.word()?.to_string())),
            "NODE_NAME" => {
                // A node with an invalid name is added, too, so that the following lines cause no further errors.
                let name = entry.node_name();
                let kept = name.as_deref().unwrap_or_default().to_string();
                config.nodes.push(Node::new(entry.spanned(kept)));
                name?;
            }
            "SITE" => {
                let site = entry.spanned(entry.word()?.to_string());
                self.node(entry)?.site = Some(site);
            }
            "NETWORK_INTERFACE" => {
                let word = entry.word()?;
                // The kernel's rule: IFNAMSIZ less the ending zero, no slash.
                if word.len() > 15 || word.contains('/') {
                    return Err(entry.wrong(format!("'{word}' is not the name of a network interface")));
                }
                let name = entry.spanned(word.to_string());
                let addresses = Vec::new();
                self.node(entry)?.interfaces.push(Interface { name, addresses });
            }
            "HEARTBEAT_IP" | "STATIONARY_IP" => {
                let ip = entry.spanned(entry.ip()?);
                let interface = needs(self.node(entry)?.interfaces.last_mut(), entry, "NETWORK_INTERFACE")?;
                let heartbeat = keyword.name == "HEARTBEAT_IP";
                interface.addresses.push(InterfaceAddress { ip, heartbeat });
            }
            "CLUSTER_LOCK_LUN" => {
                let path = entry.spanned(entry.path()?);
                if self.node(entry)?.lock_lun.replace(path).is_some() {
                    return Err(entry.wrong("duplicate CLUSTER_LOCK_LUN for this node"));
                }
            }
            "CAPACITY_NAME" => {
                let name = entry.spanned(entry.capacity_name()?);
                let value = Thousandths(0);
                self.node(entry)?.capacities.push(Weight { name, value });
                self.notes.needs_value(entry, "CAPACITY_VALUE");
            }
            "CAPACITY_VALUE" => {
                self.notes.no_value = None;
                let value = entry.thousandths()?;
                needs(self.node(entry)?.capacities.last_mut(), entry, "CAPACITY_NAME")?.value = value;
            }
            "FENCE_AGENT" | "FENCE_PARAMETER" => self.fencing(entry)?,
            "HEARTBEAT_INTERVAL" => {
                config.heartbeat_interval = Some(entry.spanned(entry.micros(SECOND / 10, 30 * SECOND)?));
            }
            "NODE_TIMEOUT" => {
                config.node_timeout = Some(entry.spanned(entry.micros(SECOND, 300 * SECOND)?));
            }
            "MEMBER_TIMEOUT" => {
                config.member_timeout = Some(entry.spanned(entry.micros(SECOND, 300 * SECOND)?));
            }
            "AUTO_START_TIMEOUT" => {
                config.auto_start_timeout = match entry.word()? {
                    "0" => std::time::Duration::ZERO,
                    _ => entry.micros(SECOND, 4294 * SECOND)?,
                };
            }
            "NETWORK_POLLING_INTERVAL" => {
                config.network_polling_interval = entry.micros(SECOND, 30 * SECOND)?;
            }
            "SUBNET" => config.subnets.push(MonitoredSubnet {
                subnet: entry.spanned(entry.subnet()?),
                ip_monitor: false,
                polling_targets: Vec::new(),
            }),
            "IP_MONITOR" => {
                let on = entry.choice(&[("ON", true), ("OFF", false)])?;
                needs(config.subnets.last_mut(), entry, "SUBNET")?.ip_monitor = on;
            }
            "POLLING_TARGET" => {
                let target = entry.spanned(entry.ip()?);
                let subnet = needs(config.subnets.last_mut(), entry, "SUBNET")?;
                subnet.polling_targets.push(target);
            }
            "MAX_CONFIGURED_PACKAGES" => {
                config.max_packages = entry.number(0, 300)? as u32;
            }
            "WEIGHT_NAME" => {
                let name = entry.spanned(entry.word()?.to_string());
                let value = Thousandths(0);
                config.weight_defaults.push(Weight { name, value });
                self.notes.needs_value(entry, "WEIGHT_DEFAULT");
            }
            "WEIGHT_DEFAULT" => {
                self.notes.no_value = None;
                let value = entry.thousandths()?;
                needs(config.weight_defaults.last_mut(), entry, "WEIGHT_NAME")?.value = value;
            }
            _ => self.access.take(entry)?,
        }
        Ok(())
    }

    fn fencing(&mut self, entry: &Entry) -> Result<(), Problem> {
        if entry.keyword == "FENCE_AGENT" {
            let agent = entry.word()?;
            let fits = agent.chars().all(|c| c.is_ascii_alphanumeric() || "_-/.".contains(c));
            if !fits {
                return Err(entry.wrong(format!(
                    "FENCE_AGENT must be a program such as fence_ipmilan, not '{agent}'"
                )));
            }
            let device = FenceDevice {
                agent: entry.spanned(agent.to_string()),
                parameters: Vec::new(),
            };
            self.node(entry)?.fencing.push(device);
            return Ok(());
        }

        if entry.glued_comment {
            let hint = "quote the value, or put a space before the comment";
            return Err(entry
                .wrong("a '#' within the value begins a comment")
                .with_hint(Some(hint.into())));
        }

        // The value may be a password: no message shows it.
        let wrong = || entry.wrong("FENCE_PARAMETER is NAME=VALUE");
        let (name, value) = entry.text()?.split_once('=').ok_or_else(wrong)?;
        let name = name.trim();
        let value = value.trim();
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c)) {
            return Err(wrong());
        }

        let value = value.strip_circumfix('"', '"').unwrap_or(value).to_string();
        let device = needs(self.node(entry)?.fencing.last_mut(), entry, "FENCE_AGENT")?;
        if device.parameters.iter().any(|(other, _)| **other == name) {
            return Err(entry.wrong(format!("the parameter '{name}' is given twice")));
        }
        device.parameters.push((entry.spanned(name.to_string()), value));
        Ok(())
    }

    /// Keeps a keyword without effect with its node or with the cluster, so that it is written back in the same place.
    fn keep_inert(&mut self, inert: Inert) {
        let of_node = ["FIRST_CLUSTER_LOCK_PV", "SECOND_CLUSTER_LOCK_PV", "SERIAL_DEVICE_FILE"];
        match self.config.nodes.last_mut() {
            Some(node) if of_node.contains(&inert.keyword) => node.inert.push(inert),
            _ => self.config.inert.push(inert),
        }
    }
}
