//! Finds out whether another host has an IP address, and announces that this host has taken it: ARP (RFC 5227) and neighbour
//! advertisements (RFC 4861, 7.2.6).

#![allow(unsafe_code)] // packet sockets: bind, sendto

use std::io;
use std::mem::size_of;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn6, bind, recv, sendto, setsockopt, socket,
    sockopt,
};

/// Probes for a used address, and the time after each. A host on the same network answers within a millisecond.
const PROBES: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Announcements, and the time between them: one may be lost, and a switch may be busy with a failover.
const ANNOUNCEMENTS: u32 = 3;
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(50);

const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const BROADCAST: [u8; 6] = [0xff; 6];
/// Bytes of an ARP packet for IPv4 on Ethernet.
const ARP_LEN: usize = 28;
/// The start of such a packet: the types of Ethernet and IPv4, and the lengths of their addresses. The operation follows in bytes 6..8,
/// the sender's hardware and IP address in 8..14 and 14..18, and those of the target in 18..24 and 24..28.
const ARP_HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];

/// An Ethernet interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ethernet {
    /// Its number.
    pub index: u32,
    /// Its hardware address.
    pub mac: [u8; 6],
}

/// The hardware address of another host that has this address, or is about to take it.
pub fn owner_of(interface: Ethernet, ip: Ipv4Addr) -> io::Result<Option<[u8; 6]>> {
    let socket = arp_socket(interface)?;
    for _ in 0..PROBES {
        send_arp(&socket, interface, REQUEST, Ipv4Addr::UNSPECIFIED, ip)?;
        let deadline = Instant::now() + PROBE_INTERVAL;
        while let Some(packet) = receive(&socket, deadline)? {
            if let Some(owner) = claimant(&packet, ip, interface.mac) {
                return Ok(Some(owner));
            }
        }
    }
    Ok(None)
}

/// Tells all hosts of the network that this interface has the address now.
pub fn announce(interface: Ethernet, ip: Ipv4Addr) -> io::Result<()> {
    let socket = arp_socket(interface)?;
    for count in 0..ANNOUNCEMENTS {
        if count > 0 {
            std::thread::sleep(ANNOUNCE_INTERVAL);
        }
        // Some hosts update their table from requests only, some from replies only.
        send_arp(&socket, interface, REQUEST, ip, ip)?;
        send_arp(&socket, interface, REPLY, ip, ip)?;
    }
    Ok(())
}

/// The hardware address of another host that claims `ip` in an ARP packet, either as its own address or by probing for it.
fn claimant(packet: &[u8], ip: Ipv4Addr, own: [u8; 6]) -> Option<[u8; 6]> {
    let packet: &[u8; ARP_LEN] = packet.get(..ARP_LEN)?.try_into().ok()?;
    let mac: [u8; 6] = packet[8..14].try_into().ok()?;
    let sender = &packet[14..18];
    let target = &packet[24..28];
    let is_probe = sender == [0; 4] && target == ip.octets();
    let claims_ip = sender == ip.octets() || is_probe;
    (packet[..6] == ARP_HEADER && mac != own && claims_ip).then_some(mac)
}

fn arp_packet(operation: u8, mac: [u8; 6], sender: Ipv4Addr, target: Ipv4Addr) -> [u8; ARP_LEN] {
    let mut packet = [0; ARP_LEN];
    packet[..6].copy_from_slice(&ARP_HEADER);
    packet[7] = operation;
    packet[8..14].copy_from_slice(&mac);
    packet[14..18].copy_from_slice(&sender.octets());
    if operation == REPLY {
        packet[18..24].copy_from_slice(&BROADCAST);
    }
    packet[24..].copy_from_slice(&target.octets());
    packet
}

fn link_address(interface: Ethernet) -> io::Result<libc::sockaddr_ll> {
    let mut hardware = [0; 8];
    hardware[..6].copy_from_slice(&BROADCAST);
    Ok(libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_ARP as u16).to_be(),
        sll_ifindex: i32::try_from(interface.index).map_err(io::Error::other)?,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: hardware,
    })
}

fn arp_socket(interface: Ethernet) -> io::Result<OwnedFd> {
    // Without a protocol nothing is received until the socket is bound to the one interface.
    let socket = socket(AddressFamily::Packet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    let address = link_address(interface)?;
    // SAFETY: the address is a whole sockaddr_ll on our stack, and its length is given.
    let status = unsafe {
        libc::bind(
            socket.as_raw_fd(),
            (&raw const address).cast(),
            size_of::<libc::sockaddr_ll>() as u32,
        )
    };
    match status {
        0 => Ok(socket),
        _ => Err(io::Error::last_os_error()),
    }
}

fn send_arp(
    socket: &OwnedFd,
    interface: Ethernet,
    operation: u8,
    sender: Ipv4Addr,
    target: Ipv4Addr,
) -> io::Result<()> {
    let packet = arp_packet(operation, interface.mac, sender, target);
    let address = link_address(interface)?;
    // SAFETY: packet and address live on our stack, and their lengths are given.
    let sent = unsafe {
        libc::sendto(
            socket.as_raw_fd(),
            packet.as_ptr().cast(),
            packet.len(),
            0,
            (&raw const address).cast(),
            size_of::<libc::sockaddr_ll>() as u32,
        )
    };
    match sent {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// The next packet; none when the time is up.
fn receive(socket: &OwnedFd, deadline: Instant) -> io::Result<Option<Vec<u8>>> {
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let mut fds = [PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
        let millis = u16::try_from(left.as_millis()).unwrap_or(u16::MAX);
        match poll(&mut fds, PollTimeout::from(millis)) {
            Ok(0) => return Ok(None),
            Ok(_) => {
                let mut packet = vec![0; 64];
                let length = recv(socket.as_raw_fd(), &mut packet, MsgFlags::MSG_DONTWAIT)?;
                packet.truncate(length);
                return Ok(Some(packet));
            }
            Err(nix::errno::Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// [`announce`] for IPv6. The kernel itself has made sure that nobody else has the address.
pub fn advertise(interface: Ethernet, ip: Ipv6Addr) -> io::Result<()> {
    let socket = socket(
        AddressFamily::Inet6,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::IcmpV6,
    )?;
    // Receivers require a hop limit of 255, which proves that the packet has passed no router (RFC 4861).
    setsockopt(&socket, sockopt::Ipv6MulticastHops, &255)?;

    let address = |ip: Ipv6Addr| SockaddrIn6::from(SocketAddrV6::new(ip, 0, 0, interface.index));
    bind(socket.as_raw_fd(), &address(ip))?;
    // ff02::1, all nodes of the link.
    let everybody = address(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1));
    for count in 0..ANNOUNCEMENTS {
        if count > 0 {
            std::thread::sleep(ANNOUNCE_INTERVAL);
        }
        sendto(
            socket.as_raw_fd(),
            &advertisement(ip, interface.mac),
            &everybody,
            MsgFlags::empty(),
        )?;
    }
    Ok(())
}

/// An unsolicited neighbour advertisement with the override flag. The kernel fills in the checksum.
fn advertisement(ip: Ipv6Addr, mac: [u8; 6]) -> Vec<u8> {
    // Type, code, checksum and flags.
    let mut packet = vec![136, 0, 0, 0, 0x20, 0, 0, 0];
    packet.extend(ip.octets());

    // The option "target link-layer address", and its length in units of eight bytes.
    packet.extend([2, 1]);
    packet.extend(mac);
    packet
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: [u8; 6] = [2, 0, 0, 0, 0, 1];
    const THEIRS: [u8; 6] = [2, 0, 0, 0, 0, 2];

    #[test]
    fn only_other_hosts_with_the_address_are_owners() {
        let ip = Ipv4Addr::new(10, 0, 0, 9);
        let other = Ipv4Addr::new(10, 0, 0, 8);
        let nobody = Ipv4Addr::UNSPECIFIED;
        assert_eq!(claimant(&arp_packet(REPLY, THEIRS, ip, nobody), ip, OURS), Some(THEIRS));
        assert_eq!(
            claimant(&arp_packet(REQUEST, THEIRS, nobody, ip), ip, OURS),
            Some(THEIRS)
        );
        assert_eq!(claimant(&arp_packet(REQUEST, OURS, nobody, ip), ip, OURS), None);
        assert_eq!(claimant(&arp_packet(REQUEST, THEIRS, other, ip), ip, OURS), None);
        assert_eq!(claimant(&arp_packet(REPLY, THEIRS, ip, nobody)[..20], ip, OURS), None);
    }
}
