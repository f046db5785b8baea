//! The overview as one HTML page that needs nothing else. Texts of hosts and policies are escaped, and its Content-Security-Policy
//! allows only the script and the style that are named by their digests.

use std::fmt::Write;

use super::{HostState, HostView, PromiseNote};
use dsau_base::digest;

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");
/// Failures that are shown without a click.
const MAX_SHOWN: usize = 3;

/// The page. `site` names the master, `now` is in seconds since the epoch.
pub fn page(site: &str, hosts: &[HostView], now: i64) -> String {
    let site = escaped(site);
    let hash = |text: &str| digest::base64(&digest::sha256(text.as_bytes()), true);
    let mut out = String::with_capacity(16_384 + hosts.len() * 800);
    let _ = write!(
        out,
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'sha256-{}'; \
         script-src 'sha256-{}'; base-uri 'none'; form-action 'none'\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>Hosts of {site}</title>\n\
         <style>{STYLE}</style>\n</head>\n<body>\n<h1>Hosts of {site}</h1>\n<p>Written {}. <span id=\"count\" \
         aria-live=\"polite\">{} hosts</span></p>\n\
         <p class=\"old\" id=\"old\" hidden>This page is old: nothing has written it for more than two hours.</p>\n",
        hash(STYLE),
        hash(SCRIPT),
        time(now, " id=\"written\""),
        hosts.len()
    );
    out.push_str(
        "<div class=\"tools\" hidden>\n<label for=\"search\">Search <input id=\"search\" type=\"search\"></label>\n",
    );
    for state in HostState::ALL {
        let count = hosts.iter().filter(|host| host.state == state).count();
        if count > 0 {
            let (class, name) = (class(state), state.name());
            let _ = writeln!(
                out,
                "<button type=\"button\" data-filter=\"{class}\" aria-pressed=\"false\">{count} {name}</button>"
            );
        }
    }
    out.push_str("</div>\n<table role=\"table\">\n<thead><tr role=\"row\">");
    for title in ["Host", "State", "Last seen", "Last change", "What is wrong"] {
        let _ = write!(
            out,
            "<th scope=\"col\" role=\"columnheader\"><button type=\"button\">{title}</button></th>"
        );
    }
    out.push_str("</tr></thead>\n<tbody>\n");
    let mut sorted: Vec<&HostView> = hosts.iter().collect();
    sorted.sort_by(|a, b| {
        let names = || dsau_base::hosts::natural(a.name.as_bytes(), b.name.as_bytes());
        a.state.cmp(&b.state).then_with(names)
    });
    sorted.into_iter().for_each(|host| row(&mut out, host));
    let _ = write!(out, "</tbody>\n</table>\n<script>{SCRIPT}</script>\n</body>\n</html>\n");
    out
}

fn row(out: &mut String, host: &HostView) {
    let (class, state) = (class(host.state), host.state.name());
    let order = HostState::ALL
        .iter()
        .position(|known| *known == host.state)
        .unwrap_or_default();
    let name = escaped(&host.name);
    let about: Vec<String> = [host.role, &host.address]
        .iter()
        .filter(|text| !text.is_empty() && **text != host.name)
        .map(|text| escaped(text))
        .collect();
    let _ = write!(
        out,
        "<tr role=\"row\" data-state=\"{class}\"><th scope=\"row\" role=\"rowheader\" data-sort=\"{name}\">{name}"
    );
    if !about.is_empty() {
        let _ = write!(out, " <small>{}</small>", about.join(", "));
    }
    let _ = write!(
        out,
        "</th><td role=\"cell\" data-sort=\"{order}\"><span class=\"state {class}\">{state}</span></td>"
    );
    let seen = if host.seen > 0 {
        time(host.seen, "")
    } else {
        "never".into()
    };
    let _ = write!(
        out,
        "<td role=\"cell\" data-label=\"Last seen\" data-sort=\"{}\">{seen}</td>",
        host.seen
    );
    match &host.last_change {
        None => out.push_str("<td role=\"cell\" data-sort=\"0\"></td>"),
        Some(last) => {
            let _ = write!(
                out,
                "<td role=\"cell\" data-label=\"Last change\" data-sort=\"{}\">{}",
                last.at,
                time(last.at, "")
            );
            notes(out, &last.changes, last.changes.len() as u64);
            out.push_str("</td>");
        }
    }
    let _ = write!(out, "<td role=\"cell\" data-sort=\"{}\">", host.failed);
    out.push_str(&escaped(&host.why));
    notes(out, &host.failures, host.failed);
    if host.failing_since > 0 {
        let _ = write!(out, "<div class=\"dim\">began {}</div>", time(host.failing_since, ""));
    }
    out.push_str("</td></tr>\n");
}

/// A list of promises; a long one opens with a click.
fn notes(out: &mut String, notes: &[PromiseNote], all: u64) {
    if notes.is_empty() {
        return;
    }
    let long = notes.len() > MAX_SHOWN;
    if long {
        let _ = write!(
            out,
            "<details><summary>{} promises</summary>",
            all.max(notes.len() as u64)
        );
    }
    out.push_str("<ul>");
    for note in notes {
        let _ = write!(out, "<li>{}</li>", escaped(&note.to_string()));
    }
    out.push_str("</ul>");
    if long {
        out.push_str("</details>");
    }
}

fn class(state: HostState) -> &'static str {
    match state {
        HostState::Failing => "failing",
        HostState::Silent => "silent",
        HostState::Behind => "behind",
        HostState::Unknown => "unknown",
        HostState::InSync => "insync",
    }
}

/// The script replaces the text by the age.
fn time(at: i64, attributes: &str) -> String {
    let at = jiff::Timestamp::from_second(at).unwrap_or_default();
    format!(
        "<time{attributes} datetime=\"{at}\">{}</time>",
        at.strftime("%Y-%m-%d %H:%M UTC")
    )
}

/// Text for elements and attributes. Control characters become visible.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in dsau_base::log::clean(text).chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::LastChange;

    fn host(name: &str, text: &str) -> HostView {
        let note = PromiseNote::new(text, text, text);
        HostView {
            name: name.into(),
            address: text.into(),
            role: "",
            state: HostState::Failing,
            why: text.into(),
            failures: vec![note.clone()],
            failed: 1,
            failing_since: 5,
            seen: 9,
            policy: text.into(),
            version: text.into(),
            last_change: Some(LastChange {
                at: 7,
                changes: vec![note],
            }),
        }
    }

    #[test]
    fn text_of_hosts_stays_text() {
        let plain = page("m", &[host("x", "y")], 10);
        let evil = "<b>x</b>\"'><script>alert(1)</script>&lt;\u{1b}[2J\u{202e}";
        let page = page(evil, &[host(&format!("{evil}2"), evil)], 10);
        for tag in ["<script", "<b>", "</", "onerror"] {
            assert_eq!(page.matches(tag).count(), plain.matches(tag).count(), "{tag}");
        }
        assert!(page.contains("&lt;b&gt;x&lt;/b&gt;"));
        assert!(!page.contains('\u{1b}'));
    }

    #[test]
    fn page_needs_nothing_else() {
        let page = page("m", &[], 10);
        for word in ["http:", "https:", "src=", "@import", "url("] {
            assert!(!page.contains(word), "{word}");
        }
    }

    /// The contrast of WCAG 2 between two colours such as `#1b1d1f`.
    fn contrast(one: &str, other: &str) -> f64 {
        let luminance = |colour: &str| {
            let digits = colour.trim_start_matches('#');
            let width = digits.len() / 3;
            let part = |at: usize| {
                let part = &digits[at * width..(at + 1) * width];
                let value = f64::from(u8::from_str_radix(&part.repeat(2 / width), 16).unwrap()) / 255.0;
                if value <= 0.03928 {
                    value / 12.92
                } else {
                    ((value + 0.055) / 1.055).powf(2.4)
                }
            };
            0.2126 * part(0) + 0.7152 * part(1) + 0.0722 * part(2) + 0.05
        };
        let (one, other) = (luminance(one), luminance(other));
        (one / other).max(other / one)
    }

    #[test]
    fn text_can_be_read_in_both_colour_schemes() {
        for scheme in STYLE.split(":root {").skip(1) {
            let colour = |name: &str| {
                let value = scheme.split_once(&format!("--{name}: ")).unwrap().1;
                value.split(';').next().unwrap()
            };
            for (text, ground) in [
                ("text", "ground"),
                ("dim", "ground"),
                ("text", "raised"),
                ("dim", "raised"),
            ] {
                assert!(contrast(colour(text), colour(ground)) >= 4.5, "{text} on {ground}");
            }
        }
        for state in HostState::ALL {
            let rule = format!(".{} {{ background: ", class(state));
            let ground = STYLE.split_once(&rule).unwrap().1.split(';').next().unwrap();
            assert!(contrast("#fff", ground) >= 4.5, "{}", state.name());
        }
    }
}
