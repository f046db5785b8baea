//! The proxy of this machine, by the variables `http_proxy`, `https_proxy` and `no_proxy`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::Destination;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Upstream {
    pub address: Destination,
    /// The header with the login and its line end, or an empty text. The containers never see it.
    pub authorization: String,
}

/// With the name of the variable.
#[derive(Debug, thiserror::Error)]
#[error("{0} must have the form http://HOST:PORT")]
pub(super) struct InvalidProxy(&'static str);

fn variable(name: &str) -> Option<String> {
    std::env::var(name)
        .or_else(|_| std::env::var(name.to_ascii_uppercase()))
        .ok()
}

impl Upstream {
    /// `None` if the destination needs no proxy.
    pub fn for_destination(destination: &Destination, is_tunnel: bool) -> Result<Option<Upstream>, InvalidProxy> {
        let name = if is_tunnel { "https_proxy" } else { "http_proxy" };
        let url = variable(name).unwrap_or_default();
        if url.is_empty() || is_exempt(&destination.host, &variable("no_proxy").unwrap_or_default()) {
            return Ok(None);
        }
        Upstream::parse(&url).map(Some).ok_or(InvalidProxy(name))
    }

    /// Parses `[http://][USER:PASSWORD@]HOST[:PORT][/]`.
    fn parse(url: &str) -> Option<Upstream> {
        let rest = url.trim_prefix("http://").trim_end_matches('/');
        if rest.contains("://") {
            return None;
        }
        let (authorization, address) = match rest.rsplit_once('@') {
            Some((login, address)) => {
                let encoded = STANDARD.encode(Vec::from_iter(percent_encoding::percent_decode_str(login)));
                (format!("Proxy-Authorization: Basic {encoded}\r\n"), address)
            }
            None => (String::new(), rest),
        };
        Some(Upstream {
            address: Destination::parse(address, Some(80))?,
            authorization,
        })
    }
}

fn is_exempt(host: &str, no_proxy: &str) -> bool {
    no_proxy
        .split(',')
        .map(|entry| entry.trim().trim_start_matches('.').to_ascii_lowercase())
        .any(|entry| entry == "*" || host == entry || host.ends_with(&format!(".{entry}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_of_the_url_becomes_a_header() {
        let upstream = Upstream::parse("http://ann:p%40ss@proxy.example.com:3128/").unwrap();
        assert_eq!(upstream.address.to_string(), "proxy.example.com:3128");
        assert_eq!(upstream.authorization, "Proxy-Authorization: Basic YW5uOnBAc3M=\r\n");
        assert_eq!(Upstream::parse(""), None);
        assert_eq!(Upstream::parse("https://ann:x@proxy.example.com:3128"), None);
    }

    #[test]
    fn exemptions_match_whole_labels() {
        assert!(is_exempt("apt.example.com", "localhost, .example.com"));
        assert!(!is_exempt("notexample.com", "example.com"));
        assert!(!is_exempt("example.com", ""));
    }
}
