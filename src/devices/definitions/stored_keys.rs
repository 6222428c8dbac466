//! Reads the rules, limits and `combine` modes of all boards, from this board's server or, while
//! that is stopped, from its data directory.

use std::path::Path;

use solder_base::system::act_as_owner;
use solder_base::types::{self, KeyRange};
use solder_cli_base::{CliError, CliResult, store};
use solder_client::client::{Client, ClientError};
use solder_client::rpc::RangeRequest;
use solder_device_logic::{Combine, DEVICES, DeviceName, KeyPart, inputs_of};
use solder_mvcc::store::{RangeCursor, SliceLimits};
use solder_replica::snapshot::{Replay, open_offline};

const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 256, bytes: 64 << 10 };

/// A rule, a limit or a `combine` mode.
pub(crate) struct StoredKey {
    pub(crate) output: DeviceName,
    pub(crate) part: KeyPart,
    pub(crate) value: String,
}

impl StoredKey {
    pub(crate) fn key(&self) -> String {
        String::from_utf8_lossy(&self.output.key(&self.part)).into_owned()
    }

    pub(crate) fn inputs(&self) -> Vec<DeviceName> {
        inputs_of(&self.part, &self.value)
    }
}

#[derive(Default)]
pub(crate) struct StoredKeys {
    keys: Vec<StoredKey>,
}

impl StoredKeys {
    /// Reads the server's own copy, which needs no quorum.
    pub(crate) async fn from_server(client: &Client) -> Result<StoredKeys, ClientError> {
        let request = RangeRequest { serializable: true, ..store::range_at(all_devices(), 0) };
        let mut cursor = store::RangeCursor::new(client, request);
        let mut stored = StoredKeys::default();
        while let Some(row) = cursor.next().await? {
            stored.add(&row.key, &row.value);
        }
        Ok(stored)
    }

    pub(crate) fn from_disk(data_dir: &Path) -> CliResult<StoredKeys> {
        let _owner = act_as_owner(data_dir).map_err(|error| CliError::file(data_dir, &error))?;
        let mut stored = StoredKeys::default();
        let Some(offline) = open_offline(data_dir, Replay::All)? else { return Ok(stored) };
        let is_complete = offline.is_complete();
        let store = offline.into_store()?;
        if !is_complete {
            return Err(CliError::other(
                "cannot read the newest rules. Start Solder, and try again",
            ));
        }

        let request = types::RangeRequest { range: all_devices(), ..Default::default() };
        let mut cursor = RangeCursor::new(store.range_at(&request)?);
        loop {
            let slice = store.range(&mut cursor, SLICE_LIMITS)?;
            for row in slice.rows.iter() {
                stored.add(row.key, row.value);
            }
            if slice.end.is_some() {
                return Ok(stored);
            }
        }
    }

    /// Returns the keys that belong to a device, or that read it.
    pub(crate) fn naming(&self, device: &DeviceName) -> impl Iterator<Item = &StoredKey> {
        self.keys.iter().filter(move |key| key.output == *device || key.inputs().contains(device))
    }

    /// Tells whether each rule of an output can keep it off.
    pub(crate) fn needs_all_rules(&self, output: &DeviceName) -> bool {
        let key =
            self.keys.iter().find(|key| key.output == *output && key.part == KeyPart::Combine);
        Combine::of_output(key.map(|key| key.value.as_str()), false) == Combine::All
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        if let Some((output, part)) = DeviceName::from_key(key)
            && (part.is_automation() || matches!(part, KeyPart::Limit | KeyPart::Combine))
        {
            let value = String::from_utf8_lossy(value).into_owned();
            self.keys.push(StoredKey { output, part, value });
        }
    }
}

fn all_devices() -> KeyRange {
    KeyRange::prefix(DEVICES.as_bytes())
}
