//! Adds an IPv4 address with a lifetime, as `ip address replace` does, but without starting a
//! process. See `rtnetlink(7)`. Numbers are in the machine's byte order.
//!
//! ```text
//!    0  nlmsghdr       u32 length, u16 type, u16 flags, u32 sequence, u32 sender
//!   16  ifaddrmsg      u8 family, u8 prefix length, u8 flags, u8 scope, u32 interface
//!   24  IFA_LOCAL      u16 length, u16 type, the address
//!   32  IFA_CACHEINFO  u16 length, u16 type, u32 preferred and valid lifetime, two u32 timestamps
//! ```
//!
//! The reply is a header followed by an i32, which is zero or a negated error number.

use std::io;
use std::net::Ipv4Addr;

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

const HEADER_BYTES: usize = 16;
const ATTRIBUTE_HEADER_BYTES: usize = 4;
const REQUEST_BYTES: u32 = 52;
const PREFIX_LEN: u8 = 32;

/// Adds the address, or sets its remaining lifetime if the interface has it already.
pub(super) fn replace_address(
    address: Ipv4Addr,
    interface: &str,
    lifetime_s: u32,
) -> io::Result<()> {
    let socket =
        net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    let index = net::netdevice::name_to_index(&socket, interface)?;

    // The kernel handles the request during `send`, so the reply is ready afterwards.
    net::send(&socket, &encode_request(address, index, lifetime_s), SendFlags::empty())?;
    let mut reply = [0; HEADER_BYTES + size_of::<i32>()];
    net::recv(&socket, &mut reply, RecvFlags::DONTWAIT)?;

    let status = reply[HEADER_BYTES..].try_into().expect("four bytes");
    match i32::from_ne_bytes(status) {
        0 => Ok(()),
        status => Err(io::Error::from_raw_os_error(-status)),
    }
}

fn encode_request(address: Ipv4Addr, interface_index: u32, lifetime_s: u32) -> Vec<u8> {
    let flags = libc::NLM_F_REQUEST | libc::NLM_F_ACK | libc::NLM_F_CREATE | libc::NLM_F_REPLACE;
    let mut request = Vec::new();
    request.extend(REQUEST_BYTES.to_ne_bytes());
    request.extend(libc::RTM_NEWADDR.to_ne_bytes());
    request.extend((flags as u16).to_ne_bytes());
    request.resize(HEADER_BYTES, 0);

    // An address with host scope still receives packets. But the kernel never picks it as a source
    // address, which is how Solder finds the addresses that it advertises. Avahi skips it too.
    request.extend([libc::AF_INET as u8, PREFIX_LEN, 0, libc::RT_SCOPE_HOST]);
    request.extend(interface_index.to_ne_bytes());

    let lifetimes = [lifetime_s, lifetime_s, 0, 0].map(u32::to_ne_bytes);
    put_attribute(&mut request, libc::IFA_LOCAL, &address.octets());
    put_attribute(&mut request, libc::IFA_CACHEINFO, lifetimes.as_flattened());
    request
}

fn put_attribute(request: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let length = (ATTRIBUTE_HEADER_BYTES + value.len()) as u16;
    request.extend(length.to_ne_bytes());
    request.extend(kind.to_ne_bytes());
    request.extend(value);
}
