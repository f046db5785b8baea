//! `--check`: shows why each host works or not, and the processor time of a connection.

use std::io::{self, Write};

use serde_json::json;

use dsau_base::diag::Out;
use dsau_base::hosts::{self, Host};
use dsau_fanout::fan::trust::check::Diagnosis;
use dsau_fanout::fan::trust::setup::{ExchangeCost, HostDiagnoses};

/// Prints what was found; `json`: as JSON lines.
pub(super) fn print(found: &HostDiagnoses, json: bool) -> io::Result<()> {
    let out = &mut Out::stdout();
    for (host, diagnosis) in &found.hosts {
        if json {
            print_host_json(out, host, diagnosis)?
        } else {
            print_host(out, host, diagnosis)?
        }
    }

    for exchange in &found.exchanges {
        if json {
            print_exchange_json(out, exchange)?
        } else {
            print_exchange(out, exchange)?
        }
    }
    out.flush()
}

fn print_host(out: &mut Out, host: &Host, diagnosis: &Diagnosis) -> io::Result<()> {
    let mut lines = Vec::new();
    if diagnosis.works() {
        let parts = [
            diagnosis.address.clone(),
            diagnosis.software.clone(),
            diagnosis
                .host_key
                .as_ref()
                .and_then(|key| key.split(' ').next())
                .map(str::to_string),
            diagnosis.kex.clone(),
        ];
        let time = Some(format!("{:.2} s", diagnosis.seconds));
        let parts: Vec<String> = parts.into_iter().chain([time]).flatten().collect();
        lines.push(format!("works: {}", parts.join(", ")));
    } else {
        lines.extend(diagnosis.why.iter().map(|why| format!("does not work: {why}")))
    }

    lines.extend(diagnosis.notes.iter().map(|note| format!("note: {note}")));
    for line in lines {
        out.line(format!("{host}: {line}"))?;
    }
    Ok(())
}

fn print_host_json(out: &mut Out, host: &Host, diagnosis: &Diagnosis) -> io::Result<()> {
    // The cause is the kind of ssh failure. Without one, it is `output` if the login prints text of its own (`junk`).
    let cause = diagnosis
        .trouble
        .as_ref()
        .map(|trouble| format!("{:?}", trouble.cause).to_lowercase());
    let object = json!({
        "host": host.to_string(),
        "works": diagnosis.works(),
        "cause": cause.or_else(|| diagnosis.junk.as_ref().map(|_| "output".to_string())),
        "why": diagnosis.why,
        "notes": diagnosis.notes,
        "address": diagnosis.address,
        "software": diagnosis.software,
        "host_key": diagnosis.host_key,
        "pinned": diagnosis.pinned,
        "kex": diagnosis.kex,
        "login": diagnosis.login,
        "seconds": (diagnosis.seconds * 1e3).round() / 1e3,
    });
    out.line(object.to_string())
}

/// Prints what a connection costs with a key exchange algorithm, and what the cheaper algorithms would save.
fn print_exchange(out: &mut Out, exchange: &ExchangeCost) -> io::Result<()> {
    let Some(cost) = exchange.cost else { return Ok(()) };
    let ExchangeCost { name, .. } = exchange;
    out.line(format!(
        "key exchange {name} ({}): a connection takes {:.1} ms of CPU here and {:.0} ms of elapsed time",
        hosts::fold(&exchange.hosts),
        cost.cpu,
        cost.wall
    ))?;

    for (other, other_cost, is_other_post_quantum) in &exchange.cheaper {
        let loss = if is_post_quantum(name) && !is_other_post_quantum {
            ", but a future quantum computer could decrypt traffic recorded today"
        } else {
            ""
        };
        out.line(format!(
            "  --kex {other} would take {:.1} ms, {:.1} ms less{loss}",
            other_cost.cpu,
            cost.cpu - other_cost.cpu
        ))?;
    }
    Ok(())
}

fn print_exchange_json(out: &mut Out, exchange: &ExchangeCost) -> io::Result<()> {
    let tenth = |value: f64| (value * 10.0).round() / 10.0;
    let cheaper: Vec<_> = exchange
        .cheaper
        .iter()
        .map(|(name, cost, post_quantum)| json!({"kex": name, "cpu_ms": tenth(cost.cpu), "post_quantum": post_quantum}))
        .collect();
    let object = json!({
        "kex": exchange.name,
        "hosts": hosts::fold(&exchange.hosts),
        "cpu_ms": exchange.cost.map(|cost| tenth(cost.cpu)),
        "wall_ms": exchange.cost.map(|cost| tenth(cost.wall)),
        "post_quantum": is_post_quantum(&exchange.name),
        "cheaper": cheaper,
    });
    out.line(object.to_string())
}

/// Post-quantum: traffic recorded today stays secret from a quantum computer.
fn is_post_quantum(name: &str) -> bool {
    name.starts_with("sntrup") || name.starts_with("mlkem")
}
