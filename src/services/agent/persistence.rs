//! Keeps `services.toml` current, and reports its problems as conditions.
//!
//! A save runs in the background, because a slow SD card must not delay heartbeats or the renewal
//! of the lease. A request gets its response once a save has included its change. All requests that
//! arrive during one save share the next.
//!
//! An operator may unpack the file from an archive while the server runs. So a file that has
//! changed is read again at a reload, and before each change.

use std::collections::BTreeMap;
use std::mem;
use std::path::PathBuf;
use std::sync::Arc;

use smol::Task;
use solder_base::blocking::unblock;
use solder_base::signal::finished;
use solder_client::rpc::conditions::{SERVICES_FILE_DAMAGED, SERVICES_MISSING};
use solder_cluster::member::Cluster;

use crate::handle::Response;
use crate::saved::{
    self, EntryError, FILE, FileStamp, SavedEntries, SavedEntry, ServicesFileError,
};
use crate::{Service, ServiceError};

/// Limits the responses that wait while the disk hangs.
const WAITING_MAX: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileState {
    /// The file could not be read, so it must not be replaced.
    Unread,
    /// `entries` is on disk, or is being written.
    Current,
    /// `entries` must be written.
    Outdated,
    /// The last save has failed. The next request retries it.
    Failed,
}

/// What to do with a damaged file.
#[derive(Clone, Copy)]
pub(super) enum OnDamage {
    Report,
    /// Move it to a backup, so that a change can be saved.
    BackUp,
}

pub(super) struct Persistence {
    cluster: Cluster,
    data_dir: PathBuf,
    state: FileState,
    /// The file as this server last read or wrote it.
    stamp: Option<FileStamp>,
    /// This includes invalid entries, and those that the config file hides.
    entries: SavedEntries,
    invalid: BTreeMap<String, EntryError>,
    saving: Option<Task<Result<(), ServicesFileError>>>,
    after_this_save: Vec<Response>,
    after_next_save: Vec<Response>,
}

impl Persistence {
    pub(super) fn open(cluster: Cluster, data_dir: PathBuf) -> Persistence {
        let stamp = FileStamp::read(&data_dir);
        let (state, entries) = match saved::read(&data_dir) {
            Ok(entries) => (FileState::Current, entries),
            Err(error) => {
                report_unread(&cluster, &error);
                (FileState::Unread, SavedEntries::new())
            }
        };

        Persistence {
            cluster,
            data_dir,
            state,
            stamp,
            entries,
            invalid: BTreeMap::new(),
            saving: None,
            after_this_save: Vec::new(),
            after_next_save: Vec::new(),
        }
    }

    fn is_unread(&self) -> bool {
        self.state == FileState::Unread
    }

    /// Whether the file may have instances that `entries` lacks.
    pub(super) fn needs_reading(&self) -> bool {
        let is_foreign = |stamp| Some(stamp) != self.stamp;
        self.is_unread()
            || (self.saving.is_none() && FileStamp::read(&self.data_dir).is_some_and(is_foreign))
    }

    /// Reads the file again, and returns the IDs of its new and changed instances. While it
    /// `needs_reading`, this must succeed before any change.
    pub(super) async fn reopen(
        &mut self,
        on_damage: OnDamage,
    ) -> Result<Vec<String>, ServiceError> {
        let data_dir = self.data_dir.clone();
        let stamp = FileStamp::read(&data_dir);
        let reading = unblock(move || match on_damage {
            OnDamage::Report => saved::read(&data_dir),
            OnDamage::BackUp => saved::read_or_back_up(&data_dir),
        });
        let found = reading.await.inspect_err(|error| report_unread(&self.cluster, error));
        let mut found = found.map_err(ServiceError::Unread)?;

        // Only a request removes an instance, so those that the file lacks are written back.
        if self.entries.keys().any(|id| !found.contains_key(id)) {
            self.state = FileState::Outdated;
        } else if self.is_unread() {
            self.state = FileState::Current;
        }

        found.retain(|id, entry| self.entries.get(id) != Some(entry));
        let changed = found.keys().cloned().collect();
        self.invalid.retain(|id, _| !found.contains_key(id));
        self.entries.extend(found);
        self.stamp = stamp;

        self.report_invalid();
        self.cluster.clear(SERVICES_MISSING);
        Ok(changed)
    }

    pub(super) fn is_invalid(&self, id: &str) -> bool {
        self.invalid.contains_key(id)
    }

    pub(super) fn ids(&self) -> Vec<String> {
        self.entries.keys().cloned().collect()
    }

    /// Parses a saved instance. If it is invalid, this reports it and returns `None`.
    pub(super) fn load(&mut self, id: &str) -> Option<Service> {
        match self.entries.get(id)?.parse(id) {
            Ok(service) => Some(service),
            Err(error) => {
                log::warn!("skipping the service {id}: {error}");
                self.invalid.insert(id.to_owned(), error);
                self.report_invalid();
                None
            }
        }
    }

    pub(super) fn insert(&mut self, service: &Service) {
        self.entries.insert(service.id.id.clone(), SavedEntry::new(service));
        self.mark_changed(&service.id.id);
    }

    /// Returns whether the file had this entry.
    pub(super) fn remove(&mut self, id: &str) -> bool {
        let was_saved = self.entries.remove(id).is_some();
        if was_saved {
            self.mark_changed(id);
        }
        was_saved
    }

    fn mark_changed(&mut self, id: &str) {
        assert!(!self.is_unread(), "an unread file is never changed");
        self.state = FileState::Outdated;

        if self.invalid.remove(id).is_some() {
            self.report_invalid();
        }
    }

    fn report_invalid(&self) {
        let Some((id, error)) = self.invalid.first_key_value() else {
            self.cluster.clear(SERVICES_FILE_DAMAGED);
            return;
        };

        let details = format!("the service {id} in {FILE} is invalid, and was skipped: {error}");
        let fix = "add it again with `solder service add`, or remove it with `solder service rm`";
        self.cluster.report(SERVICES_FILE_DAMAGED.with(details, fix));
    }

    /// Sends the response once all changes so far are on disk.
    pub(super) fn respond_when_saved(&mut self, response: Response) {
        if matches!(self.state, FileState::Outdated | FileState::Failed) {
            self.state = FileState::Outdated;
            self.after_next_save.push(response);
        } else if self.saving.is_some() {
            self.after_this_save.push(response);
        } else {
            response.send();
        }
    }

    pub(super) fn is_backlogged(&self) -> bool {
        self.after_this_save.len() + self.after_next_save.len() >= WAITING_MAX
    }

    /// Saves any changes, and sends their responses. Never completes without changes. Cancel-safe.
    pub(super) async fn save(&mut self) {
        if self.state == FileState::Outdated && self.saving.is_none() {
            let data_dir = self.data_dir.clone();
            let text = saved::encode(&self.entries);
            self.saving = Some(smol::unblock(move || saved::write(&data_dir, &text)));
            self.after_this_save = mem::take(&mut self.after_next_save);
            self.state = FileState::Current;
        }

        let result = finished(&mut self.saving).await;
        self.stamp = FileStamp::read(&self.data_dir);
        if let Err(error) = result {
            log::warn!("{error}");
            if self.state == FileState::Current {
                self.state = FileState::Failed;
            }

            let error = Arc::new(error);
            for response in &mut self.after_this_save {
                response.result = Err(ServiceError::Save(error.clone()));
            }
        }

        for response in mem::take(&mut self.after_this_save) {
            response.send();
        }
    }
}

fn report_unread(cluster: &Cluster, error: &ServicesFileError) {
    let details = format!("{error}. Services that were added at runtime are missing");
    let fix = match error {
        ServicesFileError::Damaged { .. } => "add them again with `solder service add`",
        ServicesFileError::NewerFormat { .. } => "upgrade Solder, or remove the file",
        _ => "make the file readable, and restart Solder",
    };
    cluster.warn(SERVICES_MISSING.with(details, fix));
}
