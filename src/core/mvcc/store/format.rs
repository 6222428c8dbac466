//! The on-disk encoding of the rows in every table.
//!
//! ```text
//! keys        | user key, encoded | main, inverted | sub, inverted |  ->  see `versions`
//!             | 3 .. 1538         | 1 .. 9         | 1 .. 5        |
//! revs        | main | sub |  ->  | crc32 | postcard(RecordBody) |
//!             | 8    | 4   |      | 4     | ..                   |
//! leases      | id   |  ->  postcard(Lease)
//!             | 8    |
//! lease_keys  | id | user key |  ->  nothing
//!             | 8  | 1 ..     |
//! members     | id |  ->  MemberRow; id 0: ClusterRow
//!             | 8  |
//! meta        name  ->  | crc32 | postcard | stamp (see `state`) |
//! root        see `damage::integrity`
//! ```
//!
//! `revs` has one record per change, with its value. `keys` indexes those changes by key: each row
//! holds one or more `Version`s. `main` is a revision, and `sub` numbers the changes within it. A
//! CRC covers the row's key and the rest of its value.
//!
//! Numbers are big-endian, so that byte order matches numeric order. Only the CRC is little-endian.
//! A lease id is signed, so its top bit is inverted to preserve the order.
//!
//! Rows of `keys` are kept short. A put modifies a leaf of this table and the branch page above it,
//! and shorter rows mean fewer such pages. Its numbers therefore have a variable length: a length
//! byte, then the bytes without leading zeros, all inverted.
//!
//! A user key is stored unchanged, except for zero bytes. Each run of zeros becomes 0x00 and a
//! code, and so does the end of the key:
//!
//! ```text
//! 00 n         n = 0 .. 126: n zeros, and the key ends
//! 00 7f        127 zeros, and more of them follow, or the end
//! 00 (ff - n)  n = 1 .. 127: n zeros, and another byte follows
//! ```
//!
//! This encoding preserves the order of keys even though a revision follows each key. The codes are
//! chosen to sort correctly where one key has a zero and another key ends or continues. No encoded
//! key is a prefix of another. In the worst case every second byte of a key is zero, and the key
//! grows by half:
//!
//! ```text
//! "ab" at 5.0:      61 62 00 00      fe fa   ff
//! "a\0b" at 300.1:  61 00 fe 62 00 00   fd fe d3   fe fe
//! ```
//!
//! Inverting the revision sorts the newest version first. One forward seek then finds the newest
//! version at or before a given revision.
//!
//! Throughout the store, a key's *prefix* is the encoded user key, without the revision.

use crc32fast::Hasher;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use solder_base::types::{Bytes, KeyRev, LeaseId, NodeId, Revision, limits};

use super::{RecordRef, StoreError};

/// The length of a row key of `revs`.
pub(super) const REV_BYTES: usize = 12;

/// The maximum length of an encoded revision in `keys`.
const SHORT_REV_BYTES_MAX: usize = 1 + 8 + 1 + 4;

/// The longest run of zeros that one code can express.
const ZEROS_MAX: usize = 127;

/// The length of an encoded run of zeros: a zero byte and a code.
const RUN_BYTES: usize = 2;

const CRC_BYTES: usize = 4;

/// Inverting this bit makes negative lease ids sort before positive ones.
const SIGN_BIT: u64 = 1 << 63;

/// Sorts after every row of `keys`, because it is all 0xff and longer than any user key.
pub(super) const END: [u8; limits::KEY_BYTES_MAX + 1] = [0xff; limits::KEY_BYTES_MAX + 1];

/// One version of a key, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Version {
    /// This change deleted the key.
    pub(super) tombstone: bool,
    /// The revision at which the key was created.
    pub(super) create: Revision,
    /// The number of puts since the key was created, including the first.
    pub(super) version: i64,
    pub(super) lease: LeaseId,
}

impl Version {
    pub(super) const TOMBSTONE: Version =
        Version { tombstone: true, create: Revision(0), version: 0, lease: LeaseId::NONE };
}

/// The value of a row of `revs`, after its checksum.
#[derive(Serialize, Deserialize)]
struct RecordBody<'a> {
    version: Version,
    #[serde(borrow)]
    key: RawBytes<'a>,
    #[serde(borrow)]
    value: RawBytes<'a>,
}

/// A slice that is serialized as one byte string. By default, serde would serialize it byte by
/// byte.
#[derive(Deserialize)]
struct RawBytes<'a>(&'a [u8]);

impl Serialize for RawBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

pub(super) fn rev_key(rev: KeyRev) -> [u8; REV_BYTES] {
    let mut bytes = [0; REV_BYTES];
    bytes[..8].copy_from_slice(&rev.main.0.to_be_bytes());
    bytes[8..].copy_from_slice(&rev.sub.to_be_bytes());
    bytes
}

pub(super) fn decode_rev(bytes: &[u8]) -> Result<KeyRev, StoreError> {
    let invalid = || StoreError::corrupt(format!("a revision of {} bytes", bytes.len()));
    let (main, sub) = bytes.split_first_chunk::<8>().ok_or_else(invalid)?;
    let sub: [u8; 4] = sub.try_into().map_err(|_| invalid())?;
    Ok(KeyRev { main: Revision(i64::from_be_bytes(*main)), sub: u32::from_be_bytes(sub) })
}

/// Encodes a user key. All rows of `key` in `keys` start with these bytes, and no other row does.
pub(super) fn key_prefix(key: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(key.len() + RUN_BYTES + SHORT_REV_BYTES_MAX);
    let mut rest = key;
    loop {
        let plain = memchr::memchr(0, rest).unwrap_or(rest.len());
        bytes.extend_from_slice(&rest[..plain]);

        let zeros = rest[plain..].iter().take_while(|&&byte| byte == 0).count();
        rest = &rest[plain + zeros..];
        push_zeros(&mut bytes, zeros, rest.is_empty());

        if rest.is_empty() {
            return bytes;
        }
    }
}

/// Returns whether `prefix` encodes `key`. It allocates only for a key with zeros.
pub(super) fn is_prefix_of(prefix: &[u8], key: &[u8]) -> bool {
    prefix.strip_suffix(&[0; RUN_BYTES]) == Some(key) || prefix == key_prefix(key)
}

/// Writes a run of zeros, and whether the key ends after it.
fn push_zeros(bytes: &mut Vec<u8>, mut zeros: usize, ends_key: bool) {
    while zeros > ZEROS_MAX || (ends_key && zeros == ZEROS_MAX) {
        bytes.extend([0, ZEROS_MAX as u8]);
        zeros -= ZEROS_MAX;
    }

    let code = if ends_key { zeros as u8 } else { 0xff - zeros as u8 };
    bytes.extend([0, code]);
}

/// Borrows the user key from its prefix. Returns `None` if the key has zeros, and must be decoded.
pub(super) fn plain_key(prefix: &[u8]) -> Option<&[u8]> {
    prefix.strip_suffix(&[0; RUN_BYTES]).filter(|key| !key.contains(&0))
}

/// Decodes a prefix back into the user key.
pub(super) fn decode_prefix(prefix: &[u8]) -> Result<Bytes, StoreError> {
    let mut key = Vec::with_capacity(prefix.len());
    let mut rest = prefix.iter();
    while let Some(&byte) = rest.next() {
        if byte != 0 {
            key.push(byte);
            continue;
        }

        let zeros = match rest.next() {
            Some(&code) if usize::from(code) <= ZEROS_MAX => usize::from(code),
            Some(&code) if code < 0xff => usize::from(0xff - code),
            _ => {
                let prefix = prefix.escape_ascii();
                return Err(StoreError::corrupt(format!("the key \"{prefix}\" in table keys")));
            }
        };
        key.resize(key.len() + zeros, 0);
    }
    Ok(key.into())
}

/// The length of the prefix of a row.
fn prefix_len(row: &[u8]) -> Option<usize> {
    let mut len = 0;
    loop {
        let run_start = len + row[len..].iter().position(|&byte| byte == 0)?;
        let code = *row.get(run_start + 1)?;
        len = run_start + RUN_BYTES;

        let ends_key = usize::from(code) < ZEROS_MAX;
        if ends_key {
            return Some(len);
        }
    }
}

/// The row key of one version. Seeking to it finds the key's first row that is not newer than
/// `rev`.
pub(super) fn version_key(key: &[u8], rev: KeyRev) -> Vec<u8> {
    with_rev(key_prefix(key), rev)
}

/// Like `version_key`, but takes an already encoded prefix.
pub(super) fn with_rev(mut prefix: Vec<u8>, rev: KeyRev) -> Vec<u8> {
    push_inverted(&mut prefix, &rev.main.0.to_be_bytes());
    push_inverted(&mut prefix, &rev.sub.to_be_bytes());
    prefix
}

/// Appends a big-endian number: its length, then its bytes without leading zeros, all inverted.
fn push_inverted(bytes: &mut Vec<u8>, number: &[u8]) {
    let zeros = number.iter().take_while(|&&byte| byte == 0).count();
    let digits = &number[zeros..];

    bytes.push(!(digits.len() as u8));
    bytes.extend(digits.iter().map(|byte| !byte));
}

/// Decodes a number that `push_inverted` wrote, and advances `bytes` past it.
fn take_inverted<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (&len, rest) = bytes.split_first()?;
    let (digits, rest) = rest.split_at_checked(usize::from(!len))?;

    let mut number = [0; N];
    let zeros = N.checked_sub(digits.len())?;
    for (byte, inverted) in number[zeros..].iter_mut().zip(digits) {
        *byte = !inverted;
    }

    *bytes = rest;
    Some(number)
}

/// A position after all rows with this prefix, and before the rows of any later key.
pub(super) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    [prefix, &AFTER_REVISIONS].concat()
}

/// Sorts after every encoded revision. The last possible one is revision 0.0, which is 0xff twice.
pub(super) const AFTER_REVISIONS: [u8; 3] = [0xff; 3];

/// Splits a row key of `keys` into its prefix and its revision.
pub(super) fn split_version_key(bytes: &[u8]) -> Result<(&[u8], KeyRev), StoreError> {
    let len = prefix_len(bytes).ok_or_else(|| bad_version_key(bytes))?;
    Ok((&bytes[..len], decode_version_rev(bytes, len)?))
}

/// The revision of a row of `keys` that has a prefix of `prefix_len` bytes.
pub(super) fn decode_version_rev(bytes: &[u8], prefix_len: usize) -> Result<KeyRev, StoreError> {
    let mut rest = &bytes[prefix_len..];
    let main = take_inverted(&mut rest).ok_or_else(|| bad_version_key(bytes))?;
    let sub = take_inverted(&mut rest).ok_or_else(|| bad_version_key(bytes))?;
    if !rest.is_empty() {
        return Err(bad_version_key(bytes));
    }

    Ok(KeyRev { main: Revision(i64::from_be_bytes(main)), sub: u32::from_be_bytes(sub) })
}

fn bad_version_key(bytes: &[u8]) -> StoreError {
    StoreError::corrupt(format!("the row \"{}\" in table keys", bytes.escape_ascii()))
}

pub(super) fn encode_version(version: &Version) -> Vec<u8> {
    encode(version, 0)
}

pub(super) fn decode_version(bytes: &[u8]) -> Result<Version, StoreError> {
    postcard::from_bytes(bytes)
        .map_err(|error| StoreError::corrupt(format!("a version in table keys: {error:?}")))
}

pub(super) fn encode_record(rev: KeyRev, version: &Version, key: &[u8], value: &[u8]) -> Vec<u8> {
    let body = RecordBody { version: *version, key: RawBytes(key), value: RawBytes(value) };
    encode_with_checksum(&rev_key(rev), &body)
}

/// Decodes a row of `revs`. Fails if the bytes are corrupt or belong to a revision other than
/// `rev`.
pub(super) fn decode_record(rev: KeyRev, bytes: &[u8]) -> Result<RecordRef<'_>, StoreError> {
    let body = verify_checksum(&rev_key(rev), bytes).ok_or_else(|| {
        StoreError::corrupt(format!("wrong checksum in the record of revision {rev}"))
    })?;
    let RecordBody { version, key, value } = postcard::from_bytes(body)
        .map_err(|error| StoreError::corrupt(format!("the record of revision {rev}: {error:?}")))?;

    let Version { tombstone, create, version, lease } = version;
    Ok(RecordRef { rev, key: key.0, value: value.0, create, version, lease, tombstone })
}

pub(super) fn lease_key(id: LeaseId) -> [u8; 8] {
    ((id.0 as u64) ^ SIGN_BIT).to_be_bytes()
}

pub(super) fn decode_lease_key(bytes: &[u8]) -> Result<LeaseId, StoreError> {
    let bytes = bytes.try_into().map_err(|_| StoreError::corrupt("a lease's id"))?;
    Ok(LeaseId((u64::from_be_bytes(bytes) ^ SIGN_BIT) as i64))
}

pub(super) fn lease_keys_row(id: LeaseId, key: &[u8]) -> Vec<u8> {
    [&lease_key(id), key].concat()
}

pub(super) fn member_key(id: NodeId) -> [u8; 8] {
    id.0.to_be_bytes()
}

pub(super) fn decode_member_key(bytes: &[u8]) -> Result<NodeId, StoreError> {
    let bytes = bytes.try_into().map_err(|_| StoreError::corrupt("a member's id"))?;
    Ok(NodeId(u64::from_be_bytes(bytes)))
}

/// Encodes a row's value without a checksum, as in `leases`.
pub(super) fn encode_plain<T: Serialize>(value: &T) -> Vec<u8> {
    encode(value, 0)
}

pub(super) fn decode_plain<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, StoreError> {
    postcard::from_bytes(bytes).map_err(|error| StoreError::corrupt(format!("{what}: {error:?}")))
}

/// Encodes a row of `meta`, with a checksum.
pub(super) fn encode_meta<T: Serialize>(name: &str, value: &T) -> Vec<u8> {
    encode_with_checksum(name.as_bytes(), value)
}

/// Decodes a row of `meta`. Also returns the bytes after the value.
pub(super) fn decode_meta<'a, T: DeserializeOwned>(
    name: &str,
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), StoreError> {
    let body = verify_checksum(name.as_bytes(), bytes)
        .ok_or_else(|| StoreError::corrupt(format!("the row \"{name}\" has a wrong checksum")))?;
    postcard::take_from_bytes(body)
        .map_err(|error| StoreError::corrupt(format!("{name}: {error:?}")))
}

/// Encodes `value` after `offset` zero bytes. The result has no spare capacity, which a layer would
/// have to release.
fn encode<T: Serialize>(value: &T, offset: usize) -> Vec<u8> {
    let size = postcard::serialized_size(value).expect("counting cannot fail");
    let mut bytes = Vec::with_capacity(offset + size);
    bytes.resize(offset, 0);
    postcard::serialize_with_flavor(value, bytes).expect("writing to a Vec cannot fail")
}

/// Encodes `body` after a checksum of `key` and `body`.
fn encode_with_checksum<T: Serialize>(key: &[u8], body: &T) -> Vec<u8> {
    let mut bytes = encode(body, CRC_BYTES);
    let crc = checksum(key, &bytes[CRC_BYTES..]);
    bytes[..CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Returns the bytes after the checksum, or `None` if the checksum is wrong.
fn verify_checksum<'a>(key: &[u8], bytes: &'a [u8]) -> Option<&'a [u8]> {
    let (crc, body) = bytes.split_first_chunk::<CRC_BYTES>()?;
    (u32::from_le_bytes(*crc) == checksum(key, body)).then_some(body)
}

fn checksum(key: &[u8], body: &[u8]) -> u32 {
    let mut hasher = Hasher::new();
    hasher.update(key);
    hasher.update(body);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_keys_have_the_documented_bytes() {
        let prefix = b"ab\0\0";
        let rev = [0xfe, 0xfa, 0xff];
        let bytes = version_key(b"ab", KeyRev::new(5, 0));
        assert_eq!(bytes, [&prefix[..], &rev].concat());
        assert_eq!(split_version_key(&bytes).expect("valid"), (&prefix[..], KeyRev::new(5, 0)));

        let prefix = b"a\0\xfeb\0\0";
        let rev = [0xfd, 0xfe, 0xd3, 0xfe, 0xfe];
        let bytes = version_key(b"a\0b", KeyRev::new(300, 1));
        assert_eq!(bytes, [&prefix[..], &rev].concat());
        assert_eq!(split_version_key(&bytes).expect("valid"), (&prefix[..], KeyRev::new(300, 1)));
    }

    #[test]
    fn prefixes_keep_the_order_of_keys_and_can_be_decoded() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut keys: Vec<Vec<u8>> = (0..2000).map(|_| random_key(&mut rng)).collect();
        keys.extend(keys_with_long_runs());
        keys.sort();
        keys.dedup();

        let prefixes: Vec<Vec<u8>> = keys.iter().map(|key| key_prefix(key)).collect();

        for (key, prefix) in keys.iter().zip(&prefixes) {
            assert_eq!(decode_prefix(prefix).expect("valid")[..], key[..]);
        }
        for pair in prefixes.windows(2) {
            assert!(pair[0] < pair[1], "{pair:?}");
            assert!(!pair[1].starts_with(&pair[0]), "{pair:?}");
            assert!(after_prefix(&pair[0]) < pair[1], "{pair:?}");
        }
        assert!(after_prefix(prefixes.last().expect("many")) < END.to_vec());
    }

    /// A short key made of the bytes that the encoding could confuse with its codes.
    fn random_key(rng: &mut fastrand::Rng) -> Vec<u8> {
        const BYTES: [u8; 4] = [0, 1, 0xfe, 0xff];
        let len = rng.usize(1..20);
        (0..len).map(|_| BYTES[rng.usize(..BYTES.len())]).collect()
    }

    /// Keys whose runs of zeros are near multiples of `ZEROS_MAX`, followed by every kind of
    /// ending.
    fn keys_with_long_runs() -> Vec<Vec<u8>> {
        let runs = [1, 2, 125, 126, 127, 128, 129, 253, 254, 255, 256, 381, 382, 1022];
        let ends: [&[u8]; 4] = [b"", b"\x01", b"\xff", b"\x01\0"];

        let mut keys = Vec::new();
        for run in runs {
            for end in ends {
                keys.push([&vec![0; run], end].concat());
            }
        }
        keys
    }

    #[test]
    fn rows_of_a_key_are_ordered_newest_first() {
        let mains = [0, 1, 255, 256, 65535, 65536, 1 << 24, i64::from(u32::MAX), 1 << 40, i64::MAX];
        let subs = [0, 1, 255, 256, 65535, 65536, u32::MAX];
        let mut revs = Vec::new();
        for main in mains {
            for sub in subs {
                revs.push(KeyRev { main: Revision(main), sub });
            }
        }

        let rows: Vec<Vec<u8>> = revs.iter().map(|&rev| version_key(b"k", rev)).collect();

        assert!(rows.windows(2).all(|pair| pair[0] > pair[1]));
        assert!(after_prefix(&key_prefix(b"k")) > rows[0]);
        for (row, rev) in rows.iter().zip(revs) {
            assert_eq!(split_version_key(row).expect("valid"), (&b"k\0\0"[..], rev));
        }
    }

    #[test]
    fn invalid_version_keys_are_refused() {
        let whole = version_key(b"a\0b", KeyRev::new(300, 1));

        for len in 0..whole.len() {
            assert!(split_version_key(&whole[..len]).is_err(), "{len} bytes");
        }
        assert!(split_version_key(&[&whole[..], &[0xff]].concat()).is_err(), "one byte more");
        assert!(split_version_key(b"a\0\0\0\0").is_err(), "a number of 255 bytes");

        assert!(decode_prefix(b"a\0\xff").is_err());
        assert!(decode_prefix(b"a\0").is_err());
    }

    #[test]
    fn the_longest_key_fits_a_page_of_4_kib() {
        let key: Vec<u8> = [0, 0xff].repeat(limits::KEY_BYTES_MAX / 2);
        let longest = KeyRev { main: Revision(i64::MAX), sub: u32::MAX };

        assert_eq!(key_prefix(&key).len(), 1538);
        assert_eq!(version_key(&key, longest).len(), 1538 + SHORT_REV_BYTES_MAX);
        assert!(version_key(&key, longest).len() < 1982, "lmdb.h: MDB_MAXKEYSIZE at 4 KiB");
        assert_eq!(decode_prefix(&key_prefix(&key)).expect("valid")[..], key[..]);
    }

    #[test]
    fn a_damaged_record_is_detected() {
        let rev = KeyRev::new(7, 1);
        let version =
            Version { tombstone: false, create: Revision(3), version: 2, lease: LeaseId(-1) };
        let bytes = encode_record(rev, &version, b"k", b"v");
        assert_eq!(decode_record(rev, &bytes).expect("valid").value, b"v");

        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_record(rev, &damaged).is_err(), "bit {bit}");
        }

        let other_rev = KeyRev::new(7, 2);
        assert!(decode_record(other_rev, &bytes).is_err(), "the checksum covers the revision");
    }

    #[test]
    fn leases_are_ordered_as_numbers() {
        let ids = [i64::MIN, -1, 0, 1, i64::MAX].map(LeaseId);

        assert!(ids.map(lease_key).is_sorted());
        for id in ids {
            assert_eq!(decode_lease_key(&lease_key(id)).expect("8 bytes"), id);
        }
    }
}
