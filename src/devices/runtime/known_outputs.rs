//! The file `past/outputs.json`, with which outputs stay off after the store has been *rewound* to
//! an older state. The controller decides what it holds (see its module `rewind`).
//!
//! ```text
//!   # checksum: 5be0cd19137e2179-000004d2
//!   {"incarnation":7,"rewinds":0,"index":93,"states":{"pump":{...}},"revision":41}
//! ```
//!
//! The file is overwritten in place and never synced, so that it adds little wear. After a power
//! cut it can be outdated or unreadable, but then the store has the same facts.
//!
//! `index` lets a cluster's only voter notice that its SD card has dropped the last writes. Any
//! other member gets those writes again from the cluster.

use std::collections::BTreeMap;
use std::mem;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use solder_base::blocking::unblock;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{OUTPUTS_KEPT, WRITES_LOST};
use solder_datadir::board::record::{self, CheckedFile};
use solder_device_logic::controller::{Changes, Kept, KnownOutput, KnownOutputs};
use solder_member::Cluster;

use super::agent::DeviceAgent;
use super::encoded_map::{EncodedMap, json_with};
use super::state_files::with_new_names;

const FILE_NAME: &str = "outputs.json";

#[derive(Clone, Default, Serialize, Deserialize)]
struct Content {
    incarnation: u64,
    rewinds: u64,
    /// The last entry that the store with this `incarnation` and `rewinds` had applied.
    index: u64,
    #[serde(flatten)]
    outputs: KnownOutputs,
}

pub(super) struct KnownOutputsFile {
    data_dir: PathBuf,
    /// What was last read or written, without the states.
    content: Content,
    states: EncodedMap,
    /// The file must be written even if the outputs have not changed.
    is_outdated: bool,
    is_writing: bool,
    /// What `solder status` shows.
    reported: BTreeMap<String, Kept>,
}

impl KnownOutputsFile {
    /// Reads the file, and counts a rewind if the store lacks writes that the file has seen.
    /// `renamed` maps the old names of outputs to their current names. Also returns its outputs.
    pub(super) async fn open(
        cluster: &Cluster,
        data_dir: &Path,
        renamed: &BTreeMap<String, String>,
    ) -> (KnownOutputsFile, KnownOutputs) {
        let dir = data_dir.to_owned();
        let (mut content, mut rewinds) = unblock(move || (read(&dir), record::rewinds(&dir))).await;
        let states = with_new_names(mem::take(&mut content.outputs.states), renamed);
        let outputs = KnownOutputs { states, ..content.outputs };

        let incarnation = cluster.incarnation();
        let is_same_store = (content.incarnation, content.rewinds) == (incarnation, rewinds);
        if is_same_store && cluster.has_lost_entry(content.index) {
            rewinds += 1;
            report_lost_writes(cluster, data_dir.to_owned()).await;
        }

        let is_outdated = (content.incarnation, content.rewinds) != (incarnation, rewinds);
        let index = if is_outdated { 0 } else { content.index };
        let mut file = KnownOutputsFile {
            data_dir: data_dir.to_owned(),
            is_outdated: is_outdated && outputs != KnownOutputs::default(),
            content: Content { incarnation, rewinds, index, ..content },
            states: EncodedMap::default(),
            is_writing: false,
            reported: BTreeMap::new(),
        };
        file.states.update(&Changes::complete(outputs.states.clone()), |state| Some(state));
        (file, outputs)
    }

    pub(super) fn rewinds(&self) -> u64 {
        self.content.rewinds
    }

    /// Returns whether the content has changed.
    fn update(&mut self, changes: &Changes<KnownOutput>) -> bool {
        let revision = &mut self.content.outputs.revision;
        let of_others = if changes.is_complete { 0 } else { *revision };
        let newest = changes.entries.values().map(|it| it.revision).fold(of_others, i64::max);

        let has_new_revision = mem::replace(revision, newest) != newest;
        self.states.update(changes, |output| output.state.as_ref()) || has_new_revision
    }

    pub(super) fn is_writing(&self) -> bool {
        self.is_writing
    }
}

async fn report_lost_writes(cluster: &Cluster, data_dir: PathBuf) {
    // After a failure, the next start finds the same loss.
    if let Err(error) = unblock(move || record::count_rewind(&data_dir)).await {
        log::warn!("cannot record that the store has lost writes: {error}");
    }

    // Damage to the WAL has its own advice.
    if !cluster.is_damaged() {
        cluster.warn(WRITES_LOST.report(
            "this board's storage has lost its last writes, although it had confirmed them",
        ));
    }
}

fn file(data_dir: &Path) -> CheckedFile {
    CheckedFile::at(data_dir.join(record::DIR).join(FILE_NAME))
}

fn read(data_dir: &Path) -> Content {
    file(data_dir).load_unsynced().unwrap_or_default()
}

impl DeviceAgent {
    /// Starts to write the file if the outputs have changed. The next change repeats a failed
    /// write.
    pub(super) fn record_known_outputs(&mut self) {
        let known = &mut self.known;
        if known.is_writing {
            return;
        }
        let Some(changes) = self.controller.take_known_outputs() else { return };
        if !known.update(&changes) && !known.is_outdated {
            return;
        }

        known.content.index = known.content.index.max(self.cluster.applied_index());
        known.is_outdated = false;
        known.is_writing = true;

        let file = file(&known.data_dir);
        let json = json_with(&known.content, "states", &known.states.to_json());
        self.spawn(unblock(move || file.write_unsynced(json)), |agent, _, result| {
            agent.known.is_writing = false;
            if let Err(error) = result {
                // The member reports a failed disk.
                log::debug!("{error}");
                agent.known.is_outdated = true;
            }
        });
    }

    /// Shows in the status how devices have started differently from their keys.
    pub(super) fn report_kept_outputs(&mut self) {
        let kept = self.controller.kept_at_start();
        if *kept == self.known.reported {
            return;
        }

        if kept.is_empty() {
            self.cluster.clear(OUTPUTS_KEPT);
        } else if self.known.reported.is_empty() {
            self.cluster.warn(kept_condition(kept));
        } else {
            self.cluster.report(kept_condition(kept));
        }
        self.known.reported.clone_from(kept);
    }
}

fn kept_condition(kept: &BTreeMap<String, Kept>) -> Condition {
    let mut after_rewind = Vec::new();
    let mut others = Vec::new();
    for (name, kept) in kept {
        if kept.is_from_backup {
            others.push(format!(
                "{name} is on as in the backup, and switches nothing on until you set it again"
            ));
        } else if let Some(state) = &kept.state {
            after_rewind.push(format!("kept {name} {state}"));
        } else if kept.is_cut_short {
            others.push(format!("{name} was on, and has stayed off since a restart"));
        }

        if kept.limit.is_some() {
            after_rewind.push(format!("kept the limit of {name}"));
        }
        for part in &kept.paused {
            after_rewind.push(format!("paused '{}' of {name} again", part.automation_id()));
        }
    }

    if !after_rewind.is_empty() {
        let kept = after_rewind.join(", ");
        others.insert(
            0,
            format!("this board's store was replaced or has lost writes. Solder {kept}"),
        );
    }
    OUTPUTS_KEPT.report(others.join("; "))
}
