//! `netconfig`: netmask and broadcast address of interfaces, and the default route.

mod kernel;

use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs};
use std::time::Duration;

use bstr::{BStr, BString, ByteSlice};

use crate::action::whole;
use crate::{Action, Job, Level, Outcome, Promises, RuleSwitches, Run, Work};
use dsau_base::sys::time_limit::DetachedCall;
use dsau_policy::Section;
use kernel::{Address, addresses, exchange, ip, routes};

pub static ACTION: Action = Action {
    name: "netconfig",
    section: Section::Interfaces,
    more_sections: &[Section::Broadcast, Section::DefaultRoute],
    operator: "netconfig",
    expand: whole,
    work: Work::All(work),
    ..Action::DEFAULT
};

/// Set if there was no default route when `netconfig` began.
const NO_DEFAULT_ROUTE: &str = "no_default_route";

/// The time limit for the look-up of a gateway's name.
const LIMIT: Duration = Duration::from_secs(10);

fn work(run: &mut Run<'_>, promises: &mut dyn Promises) {
    let routes = routes();
    if routes.as_ref().is_ok_and(Vec::is_empty) {
        run.effects.report.verbose("There is no default route");
        run.define(NO_DEFAULT_ROUTE.into());
    }

    let addresses = addresses();
    let broadcast = promises
        .due(run)
        .into_iter()
        .find(|job| job.rule.section == Section::Broadcast);
    if promises.is_first_pass() || broadcast.is_some() {
        usual_interface(run, &addresses, broadcast.as_ref());
    }

    for job in promises.due(run) {
        if !promises.begin(run, &job) {
            continue;
        }
        run.effects.report.rule = run.rule_switches(&job);
        let done = match job.rule.section {
            Section::Interfaces => interface(run, &job, &addresses).map(Some),
            Section::DefaultRoute => match &routes {
                Ok(routes) => default_route(run, &job.object, routes).map(Some),
                Err(error) => Err(format!("cannot read the routes: {error}")),
            },
            // `usual_interface` has already applied and counted the rule of `broadcast:`.
            _ => Ok(None),
        };

        match done {
            Ok(None) => {}
            Ok(Some(true)) => run.record(&job, Outcome::Repaired),
            Ok(Some(false)) => run.record(&job, Outcome::Kept),
            Err(why) => {
                run.effects.rule_error(&job, &why);
                run.record(&job, Outcome::Failed);
            }
        }
        run.effects.report.rule = RuleSwitches::default();
        promises.end(run, &job);
    }
}

/// Applies the variable `netmask` and the rule of `broadcast:` to the main interface. That is the interface which `InterfaceName` or the
/// resource file names, or else the first interface that is up and is no loopback.
fn usual_interface(run: &mut Run<'_>, addresses: &[Address], broadcast: Option<&Job>) {
    let named = run
        .query
        .get("InterfaceName")
        .map(|name| run.query.expand(name.as_bstr()))
        .or_else(|| run.query.resources.get("ethernet").cloned());
    let first = addresses.iter().find(|address| !address.loopback);
    let Some(name) = named
        .clone()
        .or_else(|| first.map(|first| first.interface.clone().into()))
    else {
        return;
    };

    // Unless the policy sets `netmask`, the variable holds the mask of the first interface. That value therefore counts as not set.
    let mask = run.query.get("netmask").map(|mask| run.query.expand(mask.as_bstr()));
    let mask_of_first = first.map(|first| BString::from(first.mask.to_string()));
    let mask = mask.filter(|mask| Some(mask) != mask_of_first.as_ref());
    let cast = broadcast.map(|job| job.object.clone());
    if named.is_none() && mask.is_none() && cast.is_none() {
        return;
    }

    match set(run, name.as_bstr(), mask.as_ref(), cast.as_ref(), addresses) {
        Ok(true) => run.effects.count(Outcome::Repaired),
        Ok(false) => run.effects.count(Outcome::Kept),
        Err(why) => {
            run.effects.count(Outcome::Failed);
            let place = broadcast.map(|job| format!("{}:{}: ", job.rule.pos.file, job.rule.pos.line));
            run.effects
                .report
                .error(format_args!("{}{why}", place.unwrap_or_default()));
        }
    }
}

/// Applies a rule of `interfaces:`, and returns whether the interface has changed.
fn interface(run: &mut Run<'_>, job: &Job, addresses: &[Address]) -> Result<bool, String> {
    let mask = run.query.value(job, "netmask");
    let cast = run.query.value(job, "broadcast");
    set(run, job.object.as_bstr(), mask.as_ref(), cast.as_ref(), addresses)
}

/// Sets the netmask (`mask`) and the broadcast address (`cast`). Returns whether either has changed.
fn set(
    run: &mut Run<'_>,
    name: &BStr,
    mask: Option<&BString>,
    cast: Option<&BString>,
    addresses: &[Address],
) -> Result<bool, String> {
    let old = addresses
        .iter()
        .find(|address| address.interface.as_bytes() == name.as_bytes());
    let Some(old) = old else {
        return Err(format!("there is no interface {name} with an IPv4 address"));
    };

    let mask = match mask {
        Some(text) => netmask(text).ok_or_else(|| format!("invalid netmask '{text}'"))?,
        None => old.mask,
    };
    let cast = match cast {
        Some(word) => Some(parse_broadcast(word, old.ip, mask)?),
        // A new netmask has a new broadcast address.
        None if mask != old.mask => Some(ones(old.ip, mask)),
        None => old.broadcast,
    };
    if mask == old.mask && cast == old.broadcast {
        return Ok(false);
    }

    let shown = |cast: Option<Ipv4Addr>| cast.map_or("no broadcast address".into(), |cast| format!("broadcast {cast}"));
    let what = format!(
        "interface {name} ({}) from netmask {} and {} to netmask {mask} and {}",
        old.ip,
        old.mask,
        shown(old.broadcast),
        shown(cast)
    );
    if run.effects.dry {
        run.effects
            .report
            .say(Level::Silent, format_args!("Need to change {what}"));
        return Ok(true);
    }
    exchange(old, mask, cast, addresses).map_err(|why| format!("cannot change {name}: {why}"))?;
    run.effects.report.inform(format_args!("Changed {what}"));
    Ok(true)
}

/// Sets the default route, and returns whether it has changed.
fn default_route(run: &mut Run<'_>, gateway: &BString, routes: &[Ipv4Addr]) -> Result<bool, String> {
    let wanted = resolve(gateway)?;
    if routes.first() == Some(&wanted) {
        return Ok(false);
    }

    let what = match routes.first() {
        Some(old) => format!("the default route from {old} to {wanted}"),
        None => format!("the default route to {wanted} (previously unset)"),
    };
    if run.effects.dry {
        run.effects
            .report
            .say(Level::Silent, format_args!("Need to set {what}"));
        return Ok(true);
    }

    // The replacement is atomic. The kernel refuses a gateway that it cannot reach.
    ip(&["route", "replace", "default", "via", &wanted.to_string()])
        .map_err(|why| format!("the default route is unchanged: {why}"))?;
    run.effects.report.inform(format_args!("Set {what}"));
    Ok(true)
}

/// A name is looked up by another thread, with a time limit.
fn resolve(gateway: &BString) -> Result<Ipv4Addr, String> {
    let name = gateway.to_str_lossy().into_owned();
    if let Ok(address) = name.parse() {
        return Ok(address);
    }

    let asked = name.clone();
    let found = DetachedCall::start("resolver", move || {
        (asked.as_str(), 0)
            .to_socket_addrs()
            .ok()?
            .map(|address| address.ip())
            .find_map(|ip| match ip {
                IpAddr::V4(v4) => Some(v4),
                IpAddr::V6(_) => None,
            })
    });
    found
        .and_then(|found| found.wait(LIMIT))
        .flatten()
        .ok_or_else(|| format!("the gateway {name} has no IPv4 address"))
}

/// `255.255.255.0`, `0xffffff00` or `24`.
fn netmask(text: &[u8]) -> Option<Ipv4Addr> {
    let text = text.to_str().ok()?.trim();
    let bits = if let Some(digits) = text.strip_prefix("0x").or(text.strip_prefix("0X")) {
        u32::from_str_radix(digits, 16).ok()?
    } else if let Ok(length) = text.trim_start_matches('/').parse::<u32>() {
        if !(1..=32).contains(&length) {
            return None;
        }
        u32::MAX << (32 - length)
    } else {
        text.parse::<Ipv4Addr>().ok()?.into()
    };
    let is_contiguous = bits.leading_ones() + bits.trailing_zeros() == 32;
    (bits != 0 && is_contiguous).then(|| bits.into())
}

/// `ones`, `zeros`, `zeroes`, or an address.
fn parse_broadcast(word: &BString, ip: Ipv4Addr, mask: Ipv4Addr) -> Result<Ipv4Addr, String> {
    match word.to_ascii_lowercase().as_slice() {
        b"ones" => Ok(ones(ip, mask)),
        b"zeros" | b"zeroes" => Ok((u32::from(ip) & u32::from(mask)).into()),
        text => text
            .to_str()
            .ok()
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| format!("invalid value for broadcast: '{word}' (expected ones or zeros)")),
    }
}

fn ones(ip: Ipv4Addr, mask: Ipv4Addr) -> Ipv4Addr {
    (u32::from(ip) | !u32::from(mask)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn netmask_is_ones_then_zeros() {
        for (text, wanted) in [
            ("255.255.254.0", Some([255, 255, 254, 0])),
            ("0xffffff00", Some([255, 255, 255, 0])),
            ("24", Some([255, 255, 255, 0])),
            ("255.0.255.0", None),
            ("0.0.0.0", None),
            ("33", None),
            ("x", None),
        ] {
            assert_eq!(netmask(text.as_bytes()), wanted.map(Ipv4Addr::from), "{text}");
        }
    }

    #[test]
    fn broadcast_address_of_a_network() {
        let ip = "10.1.2.3".parse().unwrap();
        let mask = "255.255.254.0".parse().unwrap();
        let made = |word: &str| parse_broadcast(&word.into(), ip, mask).map(|cast| cast.to_string());
        assert_eq!(made("ones").unwrap(), "10.1.3.255");
        assert_eq!(made("zeroes").unwrap(), "10.1.2.0");
        assert_eq!(made("10.9.9.9").unwrap(), "10.9.9.9");
        assert_eq!(
            made("many").unwrap_err(),
            "invalid value for broadcast: 'many' (expected ones or zeros)"
        );
    }
}
