//! The D-Bus calls that publish one service or shared name in an avahi *entry group*.
//!
//! ```text
//!   EntryGroupNew --> AddService --> Commit --> established
//!                         ^                 --> collision
//!                         +-- avahi suggests another name, like "hall #2"
//! ```

use std::net::IpAddr;

use domain::base::iana::Class;
use solder_base::dbus::{Body, Bus, Error, Method};

use super::{AVAHI, server_method};
use crate::records::{RecordData, SHARED_NAME_TTL_S};
use crate::{MdnsService, ServiceHost};

const GROUP: &str = "org.freedesktop.Avahi.EntryGroup";
const NAME_TAKEN: &str = "org.freedesktop.Avahi.CollisionError";

/// The most names to try after collisions. A cluster has fewer members, so more collisions are not
/// accidental.
const NAMES_MAX: usize = 100;

/// Avahi's limit for the records of a group (`entries-per-entry-group-max`).
const RECORDS_MAX: usize = 32;

/// On all interfaces, by IPv4 and IPv6.
const UNSPECIFIED: i32 = -1;

/// Avahi's default options. A plain record without flags is shared with other machines.
const NO_FLAGS: u32 = 0;

/// What one group publishes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupContent {
    Service(MdnsService),
    /// A shared name, with its address on each interface.
    Name {
        name: String,
        addresses: Vec<(u32, IpAddr)>,
    },
}

impl GroupContent {
    pub(super) fn name(&self) -> &str {
        match self {
            GroupContent::Service(service) => &service.name,
            GroupContent::Name { name, .. } => name,
        }
    }

    pub(super) fn is_member(&self) -> bool {
        matches!(self, GroupContent::Service(service) if service.is_member())
    }
}

pub(super) struct EntryGroup {
    /// The group's D-Bus object.
    pub(super) path: String,
    /// The name of the content, or another name if that is taken.
    pub(super) name: String,
}

impl EntryGroup {
    pub(super) async fn create(bus: &mut Bus, name: &str) -> Result<EntryGroup, Error> {
        let reply = bus.call(server_method("EntryGroupNew"), Body::default()).await?;
        Ok(EntryGroup { path: reply.body().text()?, name: name.to_owned() })
    }

    /// Fills the empty group, and publishes it.
    pub(super) async fn commit(
        &mut self,
        bus: &mut Bus,
        content: &GroupContent,
    ) -> Result<(), Error> {
        match content {
            GroupContent::Service(service) => self.add_service(bus, service).await?,
            GroupContent::Name { name, addresses } => {
                for &(interface, address) in addresses.iter().take(RECORDS_MAX) {
                    self.call(bus, "AddRecord", record_arguments(name, interface, address)).await?;
                }
            }
        }
        self.call(bus, "Commit", Body::default()).await
    }

    /// Adds the service under the first name that no other program on this board uses.
    async fn add_service(&mut self, bus: &mut Bus, service: &MdnsService) -> Result<(), Error> {
        let mut attempts = 1;
        loop {
            match self.call(bus, "AddService", service_arguments(&self.name, service)).await {
                Err(Error::Remote { name, .. }) if name == NAME_TAKEN && attempts < NAMES_MAX => {
                    self.rename(bus).await?;
                    attempts += 1;
                }
                result => return result,
            }
        }
    }

    /// Empties the group, and takes the next name that avahi suggests.
    pub(super) async fn rename(&mut self, bus: &mut Bus) -> Result<(), Error> {
        let taken = Body::default().text(&self.name);
        let reply = bus.call(server_method("GetAlternativeServiceName"), taken).await?;
        self.name = reply.body().text()?;

        self.call(bus, "Reset", Body::default()).await
    }

    /// Deletes the group. Avahi immediately tells other machines to forget its records.
    pub(super) async fn free(self, bus: &mut Bus) -> Result<(), Error> {
        match self.call(bus, "Free", Body::default()).await {
            // Avahi has exited, and the group with it.
            Err(Error::Remote { .. }) => Ok(()),
            result => result,
        }
    }

    async fn call(&self, bus: &mut Bus, name: &str, arguments: Body) -> Result<(), Error> {
        let method = Method { service: AVAHI, path: &self.path, interface: GROUP, name };
        bus.call(method, arguments).await?;
        Ok(())
    }
}

/// The arguments of `AddService`. For an empty domain or host, avahi uses its own.
fn service_arguments(name: &str, service: &MdnsService) -> Body {
    let host = match &service.host {
        ServiceHost::ThisBoard { .. } => "",
        ServiceHost::Named(host) => host,
    };

    Body::default()
        .i32(UNSPECIFIED) // interface
        .i32(UNSPECIFIED) // protocol
        .u32(NO_FLAGS)
        .text(name)
        .text(service.service_type.as_str())
        .text("") // domain
        .text(host)
        .u16(service.port)
        .byte_arrays(&service.attributes)
}

/// The arguments of `AddRecord` for an address on one interface.
fn record_arguments(name: &str, interface: u32, address: IpAddr) -> Body {
    let data = RecordData::Address(address);

    Body::default()
        .i32(interface.cast_signed())
        .i32(UNSPECIFIED) // protocol
        .u32(NO_FLAGS)
        .text(name)
        .u16(Class::IN.to_int())
        .u16(data.rtype().to_int())
        .u32(SHARED_NAME_TTL_S)
        .bytes(&data.encode())
}
