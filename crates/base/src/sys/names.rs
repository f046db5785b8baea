//! Names from the C library: canonical host names, names of addresses, netgroups. It honours nsswitch.conf and /etc/hosts,
//! which a DNS client does not.

use std::collections::HashSet;
use std::ffi::{CStr, CString};
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::ptr;

use nix::libc;

/// The canonical name of a host, as `hostname -f` gives it. Blocks as long as the resolver does.
pub fn canonical_name(host: &str) -> Option<String> {
    let node = CString::new(host).ok()?;
    let hints = libc::addrinfo {
        ai_flags: libc::AI_CANONNAME,
        ai_family: libc::AF_UNSPEC,
        ai_socktype: libc::SOCK_STREAM,
        ai_protocol: 0,
        ai_addrlen: 0,
        ai_addr: ptr::null_mut(),
        ai_canonname: ptr::null_mut(),
        ai_next: ptr::null_mut(),
    };

    let mut list: *mut libc::addrinfo = ptr::null_mut();
    // SAFETY: node is a C string, hints is a filled addrinfo, list is a place for the result.
    if unsafe { libc::getaddrinfo(node.as_ptr(), ptr::null(), &raw const hints, &raw mut list) } != 0 || list.is_null()
    {
        return None;
    }

    // SAFETY: getaddrinfo succeeded, so list points to an addrinfo; its canonical name is a C string or null.
    let name = unsafe {
        let canonical = (*list).ai_canonname;
        (!canonical.is_null()).then(|| CStr::from_ptr(canonical).to_string_lossy().into_owned())
    };
    // SAFETY: list came from getaddrinfo and is freed once.
    unsafe { libc::freeaddrinfo(list) };
    name
}

/// The addresses of a host, each once; none if its name does not resolve. Blocks as long as the resolver does.
pub fn addresses_of(host: &str) -> Vec<IpAddr> {
    let found = (host, 0).to_socket_addrs().into_iter().flatten();
    let mut seen = HashSet::new();
    found
        .map(|address| address.ip().to_canonical())
        .filter(|address| seen.insert(*address))
        .collect()
}

/// The addresses of all interfaces of this machine.
pub(crate) fn interface_addresses() -> Vec<IpAddr> {
    nix::ifaddrs::getifaddrs()
        .into_iter()
        .flatten()
        .filter_map(|entry| {
            let address = entry.address?;
            address
                .as_sockaddr_in()
                .map(|v4| IpAddr::V4(v4.ip()))
                .or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
        })
        .collect()
}

/// False for loopback and link-local addresses, which mean nothing on another machine or network.
pub fn is_reachable_by_others(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_link_local() && !v4.is_unspecified(),
        IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unicast_link_local() && !v6.is_unspecified(),
    }
}

/// The address from which this machine connects to another one, by its routes. No packet is sent.
pub fn source_address(to: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if to.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    // Any port selects the same route; this is that of `discard`.
    socket.connect((to, 9)).ok()?;
    let address = socket.local_addr().ok()?.ip();
    is_reachable_by_others(address).then_some(address)
}

/// The name of an address, or `None` where it has none. Blocks as long as the resolver does.
pub fn name_of(address: IpAddr) -> Option<String> {
    let mut host = [0u8; 1025];
    let mut storage = MaybeUninit::<libc::sockaddr_storage>::zeroed();
    let length = match SocketAddr::new(address, 0) {
        SocketAddr::V4(v4) => {
            let raw = libc::sockaddr_in {
                sin_family: libc::AF_INET as libc::sa_family_t,
                sin_port: 0,
                sin_addr: libc::in_addr {
                    s_addr: u32::from_ne_bytes(v4.ip().octets()),
                },
                sin_zero: [0; 8],
            };
            // SAFETY: sockaddr_storage is large enough and aligned for every socket address.
            unsafe { storage.as_mut_ptr().cast::<libc::sockaddr_in>().write(raw) };
            size_of::<libc::sockaddr_in>()
        }
        SocketAddr::V6(v6) => {
            let raw = libc::sockaddr_in6 {
                sin6_family: libc::AF_INET6 as libc::sa_family_t,
                sin6_port: 0,
                sin6_flowinfo: 0,
                sin6_addr: libc::in6_addr {
                    s6_addr: v6.ip().octets(),
                },
                sin6_scope_id: v6.scope_id(),
            };
            // SAFETY: sockaddr_storage is large enough and aligned for every socket address.
            unsafe { storage.as_mut_ptr().cast::<libc::sockaddr_in6>().write(raw) };
            size_of::<libc::sockaddr_in6>()
        }
    };
    // SAFETY: storage holds a valid address of that length; host is a writable buffer of the given size.
    let status = unsafe {
        libc::getnameinfo(
            storage.as_ptr().cast(),
            length as libc::socklen_t,
            host.as_mut_ptr().cast(),
            host.len() as libc::socklen_t,
            ptr::null_mut(),
            0,
            libc::NI_NAMEREQD,
        )
    };
    if status != 0 {
        return None;
    }

    CStr::from_bytes_until_nul(&host)
        .ok()
        .map(|name| name.to_string_lossy().into_owned())
}

unsafe extern "C" {
    fn innetgr(
        netgroup: *const libc::c_char,
        host: *const libc::c_char,
        user: *const libc::c_char,
        domain: *const libc::c_char,
    ) -> libc::c_int;
}

/// Whether a host is in a netgroup.
pub fn in_netgroup(group: &[u8], host: &str) -> bool {
    let (Ok(group), Ok(host)) = (CString::new(group), CString::new(host)) else {
        return false;
    };
    // SAFETY: both are C strings; null means "any" for user and domain.
    unsafe { innetgr(group.as_ptr(), host.as_ptr(), ptr::null(), ptr::null()) == 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_address_resolves() {
        // Whatever /etc/hosts has for 127.0.0.1, the name resolves again.
        if let Some(name) = name_of(IpAddr::from([127, 0, 0, 1])) {
            assert!(canonical_name(&name).is_some());
        }
    }

    #[test]
    fn name_with_nul_is_refused() {
        assert_eq!(canonical_name("a\0b"), None);
        assert!(!in_netgroup(b"a\0b", "h"));
    }
}
