//! DNS records, and the records that describe a service (RFC 6763).
//!
//! A PTR record leads from the service type to an *instance*, such as `hall._solder._tcp.local`.
//! The instance's SRV record has a port and a *host* name, whose A and AAAA records have the
//! addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use domain::base::name::NameBuilder;
use domain::base::{Name, Rtype};

use super::service::fit_label;
use super::{Family, MdnsService, SERVICE_TYPE};

/// The TTLs of records with and without a host name (RFC 6762, 10).
const HOST_TTL_S: u32 = 120;
const OTHER_TTL_S: u32 = 4500;

/// The TTL of a name that several boards publish. Caches forget a board after this time if it goes
/// offline without a goodbye packet.
pub(super) const SHARED_NAME_TTL_S: u32 = 10;

/// The name under which tools list all service types (RFC 6763, 9).
const ALL_SERVICE_TYPES: &str = "_services._dns-sd._udp";

/// A domain name. Comparisons ignore ASCII case.
pub(super) type DnsName = Name<Vec<u8>>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Record {
    pub(super) name: DnsName,
    pub(super) data: RecordData,
    /// A TTL of 0 withdraws the record.
    pub(super) ttl_s: u32,
    /// Only one machine may use the name, so this record replaces older records in caches.
    pub(super) is_unique: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum RecordData {
    Address(IpAddr),
    Pointer(DnsName),
    Service {
        priority: u16,
        weight: u16,
        port: u16,
        host: DnsName,
    },
    /// Data that Solder does not interpret, such as TXT.
    Opaque {
        rtype: Rtype,
        bytes: Vec<u8>,
    },
}

impl RecordData {
    pub(super) fn rtype(&self) -> Rtype {
        match *self {
            RecordData::Address(IpAddr::V4(_)) => Rtype::A,
            RecordData::Address(IpAddr::V6(_)) => Rtype::AAAA,
            RecordData::Pointer(_) => Rtype::PTR,
            RecordData::Service { .. } => Rtype::SRV,
            RecordData::Opaque { rtype, .. } => rtype,
        }
    }

    /// The data of a TXT record: each string, preceded by its length in one byte.
    fn text(strings: &[String]) -> RecordData {
        let mut bytes = Vec::new();
        for string in strings {
            let Ok(length) = u8::try_from(string.len()) else { continue };
            bytes.push(length);
            bytes.extend(string.as_bytes());
        }

        // A service without attributes has one empty string (RFC 6763, 6.1).
        if bytes.is_empty() {
            bytes.push(0);
        }
        RecordData::Opaque { rtype: Rtype::TXT, bytes }
    }
}

impl Record {
    /// An address of a name that other boards may have too.
    pub(super) fn shared_address(name: DnsName, address: IpAddr) -> Record {
        let data = RecordData::Address(address);
        Record { name, data, ttl_s: SHARED_NAME_TTL_S, is_unique: false }
    }

    /// Denies all types of a shared name, except for the addresses of these families.
    pub(super) fn shared_negative(name: &DnsName, families: &BTreeSet<Family>) -> Record {
        let types = families.iter().map(|family| match family {
            Family::V4 => Rtype::A,
            Family::V6 => Rtype::AAAA,
        });
        Record { ttl_s: SHARED_NAME_TTL_S, ..Record::negative(name, types) }
    }

    fn pointer(name: DnsName, target: DnsName) -> Record {
        Record { name, data: RecordData::Pointer(target), ttl_s: OTHER_TTL_S, is_unique: false }
    }

    fn unique(name: &DnsName, data: RecordData, ttl_s: u32) -> Record {
        Record { name: name.clone(), data, ttl_s, is_unique: true }
    }

    /// An NSEC record, which says that `name` has only these types (RFC 6762, 6.1).
    fn negative(name: &DnsName, types: impl IntoIterator<Item = Rtype>) -> Record {
        let mut bitmap = vec![0_u8];
        for rtype in types {
            let bit = usize::from(rtype.to_int());
            let byte = bit / 8;
            if bitmap.len() <= byte {
                bitmap.resize(byte + 1, 0);
            }
            bitmap[byte] |= 0x80 >> (bit % 8);
        }

        // All of Solder's types are below 256, and therefore in block 0.
        let bytes = [name.as_slice(), &[0, bitmap.len() as u8], &bitmap].concat();
        Record::unique(name, RecordData::Opaque { rtype: Rtype::NSEC, bytes }, HOST_TTL_S)
    }

    pub(super) fn rtype(&self) -> Rtype {
        self.data.rtype()
    }

    pub(super) fn is_negative(&self) -> bool {
        self.rtype() == Rtype::NSEC
    }

    /// Returns whether this is a record from `negative` that does not list the type.
    pub(super) fn denies(&self, rtype: Rtype) -> bool {
        let RecordData::Opaque { rtype: Rtype::NSEC, bytes } = &self.data else { return false };

        // The bitmap follows the name, the block's number and the bitmap's length.
        let bit = usize::from(rtype.to_int());
        let byte = bytes.get(self.name.len() + 2 + bit / 8);
        rtype != Rtype::ANY && byte.is_none_or(|byte| byte & (0x80 >> (bit % 8)) == 0)
    }

    /// Compares names and data only.
    pub(super) fn is_same_as(&self, other: &Record) -> bool {
        self.name == other.name && self.data == other.data
    }

    /// The name that a client looks up after it has received this record.
    pub(super) fn target(&self) -> Option<&DnsName> {
        match &self.data {
            RecordData::Pointer(name) | RecordData::Service { host: name, .. } => Some(name),
            RecordData::Address(_) | RecordData::Opaque { .. } => None,
        }
    }
}

/// The records of a service, under the names that it has after any conflicts.
pub(super) fn service_records(
    service: &MdnsService,
    instance: &DnsName,
    host: &DnsName,
) -> Vec<Record> {
    let service_type = local_name(service.service_type.as_str().split('.'));
    let location =
        RecordData::Service { priority: 0, weight: 0, port: service.port, host: host.clone() };

    vec![
        Record::pointer(local_name(ALL_SERVICE_TYPES.split('.')), service_type.clone()),
        Record::pointer(service_type, instance.clone()),
        Record::unique(instance, location, HOST_TTL_S),
        Record::unique(instance, RecordData::text(&service.attributes), OTHER_TTL_S),
        Record::negative(instance, [Rtype::SRV, Rtype::TXT]),
    ]
}

/// The records of a host name that only this board uses.
pub(super) fn host_records(host: &DnsName, addresses: &[IpAddr]) -> Vec<Record> {
    let mut records = Vec::new();
    for &address in addresses {
        records.push(Record::unique(host, RecordData::Address(address), HOST_TTL_S));
    }

    records.push(Record::negative(host, records.iter().map(Record::rtype)));
    records
}

/// The name under which members are listed.
pub(super) fn service_type() -> DnsName {
    local_name(SERVICE_TYPE.split('.'))
}

/// Builds a name under `.local` from at most three labels. A label may contain dots and spaces.
pub(super) fn local_name<'a>(labels: impl IntoIterator<Item = &'a str>) -> DnsName {
    let mut name = NameBuilder::new_vec();
    for label in labels.into_iter().chain(["local"]) {
        name.append_label(fit_label(label, "").as_bytes()).expect("a few labels fit in a name");
    }
    name.into_name().expect("a Vec can grow")
}
