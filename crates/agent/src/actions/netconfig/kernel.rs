//! Reads interfaces and routes from the kernel, and changes them with ip(8).

use std::net::Ipv4Addr;
use std::time::Duration;

use bstr::{BString, ByteSlice};
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use dsau_base::sys::process::{self, Argv, Command};

/// The time limit for one call of ip(8).
const LIMIT: Duration = Duration::from_secs(10);

const IP: &[&str] = &["/sbin/ip", "/usr/sbin/ip", "/bin/ip", "/usr/bin/ip"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// `eth0`, or the label of the address (`eth0:1`).
    pub interface: String,
    pub ip: Ipv4Addr,
    pub mask: Ipv4Addr,
    pub broadcast: Option<Ipv4Addr>,
    pub loopback: bool,
}

impl Address {
    /// The name of the interface without the label.
    fn device(&self) -> &str {
        self.interface.split(':').next().unwrap_or_default()
    }

    /// The address with its prefix length, as in `192.0.2.1/24`.
    fn cidr(&self) -> String {
        format!("{}/{}", self.ip, u32::from(self.mask).count_ones())
    }

    fn add(&self) -> Result<(), String> {
        let cidr = self.cidr();
        let broadcast = self.broadcast.map(|broadcast| broadcast.to_string());
        let mut words = vec!["address", "add", cidr.as_str()];
        if let Some(broadcast) = &broadcast {
            words.extend(["broadcast", broadcast]);
        }
        words.extend(["dev", self.device()]);
        if self.interface.contains(':') {
            words.extend(["label", &self.interface]);
        }
        ip(&words)
    }

    fn delete(&self) -> Result<(), String> {
        ip(&["address", "del", &self.cidr(), "dev", self.device()])
    }

    fn is_there(&self) -> bool {
        addresses()
            .iter()
            .any(|now| (now.ip, now.mask) == (self.ip, self.mask) && now.device() == self.device())
    }
}

/// Gives an address another netmask and broadcast address, by deleting it and adding it again. After an error the old one is restored.
///
/// An interface that has no address, even for a moment, loses its routes. So a *stand-in*, the same address with a third netmask, is added
/// for the time of the exchange.
pub(crate) fn exchange(
    old: &Address,
    mask: Ipv4Addr,
    broadcast: Option<Ipv4Addr>,
    all: &[Address],
) -> Result<(), String> {
    let with = |mask: Ipv4Addr, broadcast: Option<Ipv4Addr>| Address {
        mask,
        broadcast,
        ..old.clone()
    };
    let new = with(mask, broadcast);

    // The stand-in is a host address (/32), which has no network that others could belong to. If /32 is the old or the new mask,
    // it gets /31.
    let stand_in_mask = if old.mask == Ipv4Addr::BROADCAST || mask == Ipv4Addr::BROADCAST {
        Ipv4Addr::new(255, 255, 255, 254)
    } else {
        Ipv4Addr::BROADCAST
    };
    let stand_in = with(stand_in_mask, None);
    stand_in.add()?;

    let mut result = old.delete().and_then(|()| {
        new.add().map_err(|why| match old.add() {
            Ok(()) => why,
            Err(again) => format!("{why}; the old address cannot be restored either: {again}"),
        })
    });
    // With the first address of a network, the kernel has removed the further ones. Add them again.
    for other in all
        .iter()
        .filter(|other| other.device() == old.device() && other.ip != old.ip)
    {
        if !other.is_there() {
            result = result.and(other.add());
        }
    }

    // If neither the new nor the old address is there, the stand-in is the only address of the interface, and must stay.
    if new.is_there() || old.is_there() {
        stand_in.delete()?;
    }
    result
}

pub(crate) fn ip(words: &[&str]) -> Result<(), String> {
    let program = IP
        .iter()
        .find(|path| std::path::Path::new(path).exists())
        .ok_or("ip(8) is not installed (package iproute2)")?;
    let mut line: Vec<BString> = vec![(*program).into()];
    line.extend(words.iter().map(|word| BString::from(*word)));

    let shown = BString::from(bstr::join(" ", &line));
    let mut command = Command::new(Argv::Direct(line));
    command.timeout = Some(LIMIT);
    let mut output: Vec<BString> = Vec::new();
    match process::run(&command, &mut |text| output.push(text.trim().into())) {
        Ok(outcome) if outcome.success() => Ok(()),
        Ok(outcome) => Err(format!(
            "{shown} exited with status {}: {}",
            outcome.status,
            bstr::join("; ", output).as_bstr()
        )),
        Err(error) => Err(format!("cannot run {shown}: {error}")),
    }
}

/// The IPv4 addresses of the interfaces that are up.
pub fn addresses() -> Vec<Address> {
    let Ok(all) = getifaddrs() else {
        return Vec::new();
    };

    all.filter(|entry| entry.flags.contains(InterfaceFlags::IFF_UP))
        .filter_map(|entry| {
            let v4 = |address: Option<nix::sys::socket::SockaddrStorage>| Some(address?.as_sockaddr_in()?.ip());
            let can_broadcast = entry.flags.contains(InterfaceFlags::IFF_BROADCAST);
            Some(Address {
                ip: v4(entry.address)?,
                mask: v4(entry.netmask)?,
                broadcast: if can_broadcast { v4(entry.broadcast) } else { None },
                loopback: entry.flags.contains(InterfaceFlags::IFF_LOOPBACK),
                interface: entry.interface_name,
            })
        })
        .collect()
}

/// The gateways of the default routes, the preferred one first; `0.0.0.0` for one without a gateway.
pub fn routes() -> std::io::Result<Vec<Ipv4Addr>> {
    std::fs::read_to_string("/proc/net/route").map(|text| gateways(&text))
}

/// Parses `/proc/net/route`, whose addresses and flags are hexadecimal.
fn gateways(table: &str) -> Vec<Ipv4Addr> {
    const DESTINATION: usize = 1;
    const GATEWAY: usize = 2;
    const FLAGS: usize = 3;
    const METRIC: usize = 6;
    const MASK: usize = 7;
    const RTF_UP: u32 = 1;

    let mut found: Vec<(u32, Ipv4Addr)> = table
        .lines()
        .skip(1)
        .filter_map(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let number = |at: usize| u32::from_str_radix(fields.get(at)?, 16).ok();
            let is_default = number(DESTINATION)? == 0 && number(MASK)? == 0 && number(FLAGS)? & RTF_UP != 0;
            let metric = fields.get(METRIC)?.parse().ok()?;
            is_default.then_some((metric, Ipv4Addr::from(number(GATEWAY)?.to_ne_bytes())))
        })
        .collect();
    found.sort_by_key(|(metric, _)| *metric);
    found.into_iter().map(|(_, gateway)| gateway).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_route_with_the_least_metric_comes_first() {
        let line = |to: u32, via: [u8; 4], metric: u32, mask: u32| {
            let via = u32::from_ne_bytes(via);
            format!("eth0\t{to:08X}\t{via:08X}\t0003\t0\t0\t{metric}\t{mask:08X}\t0\t0\t0\n")
        };
        let table = [
            "Iface Destination ...\n".to_string(),
            line(0, [10, 0, 0, 2], 100, 0),
            line(0, [10, 0, 0, 1], 0, 0),
        ];
        assert_eq!(
            gateways(&table.concat()),
            ["10.0.0.1", "10.0.0.2"].map(|ip| ip.parse::<Ipv4Addr>().unwrap())
        );
        assert!(gateways(&line(0, [1, 1, 1, 1], 0, 0)).is_empty());
    }
}
