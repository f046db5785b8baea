//! The proxy that package managers use: `GET` and `HEAD` for HTTP, and `CONNECT` for HTTPS, see RFC 9110. It takes one request on each
//! connection, so that no later request can escape the rules.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use super::upstream::Upstream;
use super::{Destination, Shared, connect, relay, resolve};
use dsau_base::text::error_text;

/// The limit for the line and the headers of a request, in bytes.
const MAX_HEAD: usize = 32 << 10;
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, PartialEq, Eq)]
struct Request {
    method: String,
    destination: Destination,
    /// `None` for `CONNECT`.
    path: Option<String>,
    /// The lines that are passed on, each with its line end.
    headers: String,
}

impl Request {
    fn parse(head: &str) -> Option<Request> {
        let (line, headers) = head.split_once("\r\n")?;
        let [method, target, _] = line.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (destination, path) = match method {
            "CONNECT" => (Destination::parse(target, None)?, None),
            "GET" | "HEAD" => {
                let rest = target.strip_prefix("http://")?;
                let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
                (Destination::parse(authority, Some(80))?, Some(format!("/{path}")))
            }
            _ => return None,
        };

        let is_for_this_hop = |header: &str| {
            let name = header.to_ascii_lowercase();
            ["connection:", "keep-alive:", "proxy-"]
                .iter()
                .any(|start| name.starts_with(start))
        };
        let headers = headers
            .lines()
            .filter(|header| !header.is_empty() && !is_for_this_hop(header))
            .map(|header| format!("{header}\r\n"))
            .collect();
        Some(Request {
            method: method.into(),
            destination,
            path,
            headers,
        })
    }
}

/// Reads up to the empty line, and not beyond, because the rest belongs to a tunnel.
fn read_head(mut client: &TcpStream) -> io::Result<String> {
    client.set_read_timeout(Some(HEAD_TIMEOUT))?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_HEAD {
        let mut byte = [0];
        client.read_exact(&mut byte)?;
        head.extend(byte);
    }
    client.set_read_timeout(None)?;
    Ok(String::from_utf8_lossy_owned(head))
}

/// Package managers show the reason of the status line.
fn refuse(mut client: &TcpStream, status: u16, reason: &str) -> io::Result<()> {
    let answer = format!("HTTP/1.1 {status} cftest: {reason}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    client.write_all(answer.as_bytes())
}

pub(super) fn answer(shared: &Shared, mut client: TcpStream) -> io::Result<()> {
    let Some(request) = Request::parse(&read_head(&client)?) else {
        return refuse(&client, 405, "only downloads are permitted");
    };
    let destination = &request.destination;
    let forbid = |reason: &str| {
        let mut text = format!("{destination} was refused, because {reason}");
        if destination.to_string().parse::<Destination>().is_ok() {
            text += &format!("; '--allow {destination}' opens it");
        }
        shared.note_refusal(text.clone());
        refuse(&client, 403, &text)
    };
    if let Some(reason) = shared.rules.refusal_by_name(destination) {
        return forbid(reason);
    }
    // The connection uses these addresses, so a second answer of the name service cannot lead elsewhere.
    let addresses = resolve(destination);
    let known_addresses = addresses.as_deref().unwrap_or_default();
    let site_addresses = || shared.site_addresses.get_or_init(|| shared.rules.site_addresses());
    if let Some(reason) = shared
        .rules
        .refusal_by_address(destination, known_addresses, site_addresses)
    {
        return forbid(reason);
    }

    // Behind another proxy, names need not resolve on this machine.
    let upstream = match Upstream::for_destination(destination, request.path.is_none()) {
        Ok(upstream) => upstream,
        Err(error) => {
            shared.note_refusal(error.to_string());
            return refuse(&client, 502, &error.to_string());
        }
    };
    let first_hop = upstream.as_ref().map_or(destination, |upstream| &upstream.address);
    let addresses = if upstream.is_some() {
        resolve(first_hop)
    } else {
        addresses
    };
    let mut server = match addresses.and_then(|addresses| connect(&addresses)) {
        Ok(server) => server,
        Err(error) => {
            let text = format!("cannot connect to {first_hop}: {}", error_text(&error));
            shared.note_refusal(text.clone());
            return refuse(&client, 502, &text);
        }
    };

    let Request { method, headers, .. } = &request;
    let head = |target: &str, more: &str| format!("{method} {target} HTTP/1.1\r\n{headers}{more}\r\n");
    let authorization = upstream.as_ref().map_or("", |upstream| &upstream.authorization);
    let Some(path) = &request.path else {
        if upstream.is_some() {
            server.write_all(head(&destination.to_string(), authorization).as_bytes())?;
        } else {
            client.write_all(b"HTTP/1.1 200 Connected\r\n\r\n")?;
        }
        relay(&client, &server);
        return Ok(());
    };

    let target = if upstream.is_some() {
        format!("http://{destination}{path}")
    } else {
        path.clone()
    };
    server.write_all(head(&target, &format!("{authorization}Connection: close\r\n")).as_bytes())?;
    io::copy(&mut server, &mut client)?;

    // Closing a socket with unread input would reset the connection, and the client could lose the end of the answer.
    client.shutdown(Shutdown::Write)?;
    client.set_read_timeout(Some(HEAD_TIMEOUT))?;
    io::copy(&mut client, &mut io::sink()).map(drop)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::super::{Proxy, Rules};
    use super::*;

    /// The answer of a proxy with these rules to a request.
    fn ask(rules: Rules, request: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut proxy = Proxy::new(rules);
        proxy.serve_http(listener);

        client.write_all(request.as_bytes()).unwrap();
        io::read_to_string(client).unwrap()
    }

    #[test]
    fn server_sees_only_the_first_request() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap().to_string();
        let served = std::thread::spawn(move || {
            let (mut stream, _) = server.accept().unwrap();
            let head = read_head(&stream).unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\npackage").unwrap();
            stream.shutdown(Shutdown::Write).unwrap();
            (head, stream)
        });

        let request = format!("GET http://{address}/a.deb HTTP/1.1\r\nHost: x\r\nProxy-Connection: keep-alive\r\n\r\n");
        assert!(ask(Rules::default(), &request).starts_with("HTTP/1.1 403 "));

        let rules = Rules {
            allowed: [Destination::parse(&address, None).unwrap()].into(),
            ..Rules::default()
        };
        assert!(ask(rules, &format!("{request}DELETE / HTTP/1.1\r\n\r\n")).ends_with("package"));
        let (head, stream) = served.join().unwrap();
        assert_eq!(head, "GET /a.deb HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        assert_eq!(io::read_to_string(stream).unwrap(), "");
    }

    #[test]
    fn only_downloads_are_requests() {
        for line in [
            "POST http://example.org/ HTTP/1.1",
            "GET /local HTTP/1.1",
            "GET ftp://example.org/ HTTP/1.1",
            "CONNECT example.org HTTP/1.1",
        ] {
            assert_eq!(Request::parse(&format!("{line}\r\n\r\n")), None, "{line}");
        }
    }
}
