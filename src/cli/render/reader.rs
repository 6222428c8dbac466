//! Reads what a template asks for, all at one revision, and remembers it for the watch. It blocks, so it runs on the template's thread.

use std::collections::BTreeMap;

use async_io::block_on;

use crate::{
    cli::{
        go,
        store::{self, Cursor},
    },
    client::{Client, ClientError},
    types::{Bytes, KeyRange},
};

/// What a template reads is in memory at once, beside its output.
const BYTES_MAX: usize = 16 << 20;

/// The memory of a key beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 128;

/// Each range is a request and a watch.
const RANGES_MAX: usize = 2000;

#[derive(Default)]
pub(super) struct Reads {
    pub(super) ranges: Vec<KeyRange>,
    /// 0: nothing was read.
    pub(super) revision: i64,
    pub(super) error: Option<ClientError>,
    /// Keys that do not exist, and have got no default.
    pub(super) missing: Vec<String>,
}

pub(super) struct Reader {
    client: Client,
    values: BTreeMap<Bytes, Bytes>,
    bytes: usize,
    own: Option<serde_json::Value>,
    pub(super) reads: Reads,
}

impl Reader {
    pub(super) fn new(client: Client) -> Reader {
        Reader { client, values: BTreeMap::new(), bytes: 0, own: None, reads: Reads::default() }
    }

    pub(super) fn get(&mut self, key: &str) -> Result<Option<String>, String> {
        if !self.reads.ranges.iter().any(|range| range.contains(key.as_bytes())) {
            self.read(KeyRange::single(key))?;
        }
        self.values.get(&Bytes::from(key)).map(|value| text(key.as_bytes(), value)).transpose()
    }

    /// The keys below a prefix, without it.
    pub(super) fn below(&mut self, prefix: &str) -> Result<Vec<(String, String)>, String> {
        let range = KeyRange::prefix(prefix.as_bytes());
        if !self.reads.ranges.iter().any(|read| read.overlap(&range).as_ref() == Some(&range)) {
            self.read(range)?;
        }
        let found = self
            .values
            .range(Bytes::from(prefix)..)
            .take_while(|(key, _)| key.starts_with(prefix.as_bytes()));
        found.map(|(key, value)| Ok((text(key, &key[prefix.len()..])?, text(key, value)?))).collect()
    }

    /// What the board that is asked says of itself.
    pub(super) fn own(&mut self) -> Result<&serde_json::Value, String> {
        let own = match self.own.take() {
            Some(own) => own,
            None => {
                // Another endpoint would be another board.
                let first = self.client.of(&self.client.options().endpoints[0]);
                let page =
                    block_on(first.page("GET", "/self")).map_err(|error| self.reads.failed("self", error))?;
                serde_json::from_str(&page).map_err(|error| format!("self is not understood: {error}"))?
            }
        };
        Ok(self.own.insert(own))
    }

    fn read(&mut self, range: KeyRange) -> Result<(), String> {
        if self.reads.ranges.len() == RANGES_MAX {
            return Err(format!(
                "more than {RANGES_MAX} keys are read one by one: read them together, with keys('prefix/')"
            ));
        }
        let name = go::quote(&range.key);
        let mut cursor = Cursor::new(&self.client, store::at(range.clone(), self.reads.revision));
        while let Some(kv) = block_on(cursor.next()).map_err(|error| self.reads.failed(&name, error))? {
            self.bytes += kv.key.len() + kv.value.len() + KEY_OVERHEAD_BYTES;
            if self.bytes > BYTES_MAX {
                return Err(format!(
                    "with {name}, more than {} MiB of keys are read: use a longer prefix",
                    BYTES_MAX >> 20
                ));
            }
            self.values.insert(kv.key, kv.value);
        }
        self.reads.revision = cursor.revision();
        self.reads.ranges.push(range);
        Ok(())
    }
}

impl Reads {
    fn failed(&mut self, what: &str, error: ClientError) -> String {
        format!("cannot read {what}: {}", self.error.insert(error))
    }
}

fn text(key: &[u8], bytes: &[u8]) -> Result<String, String> {
    String::from_utf8(bytes.to_vec())
        .map_err(|_| format!("the key {} holds bytes that are no UTF-8 text", go::quote(key)))
}
