//! Questions to the operating system.

use std::net::{IpAddr, UdpSocket};

/// Returns whether this board has the address now. Only its own addresses can be bound. (Link-local
/// addresses are not found, because they need their link as well.)
pub fn is_own_address(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}
