//! Keeps `services.toml` current, and reports its problems as conditions.
//!
//! A save runs in the background, because a slow SD card must not delay heartbeats or the renewal
//! of the lease. A request gets its response once a save has included its change. All requests that
//! arrive during one save share the next.
//!
//! If a save fails, its registrations are reverted. A removal stays in effect, so that a full disk
//! does not keep clients on a service that has stopped.
//!
//! An operator may unpack the file from an archive while the server runs. So a file that has
//! changed is read again at a reload, and before each change.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::path::PathBuf;
use std::sync::Arc;

use solder_base::blocking::{Unblocked, unblock};
use solder_base::signal::finished;
use solder_client::rpc::conditions::{SERVICES_FILE_DAMAGED, SERVICES_MISSING};
use solder_member::Cluster;

use super::local::LocalInstance;
use crate::handle::Response;
use crate::saved::{
    self, EntryError, FILE, FileContents, FileLayout, FileStamp, SavedEntries, SavedEntry,
    ServicesFileError,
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
    /// The last save has failed, or the file has been damaged since. The next request retries it.
    Failed,
}

/// The changes that share one save.
#[derive(Default)]
struct Batch {
    responses: Vec<Response>,
    changed: BTreeSet<String>,
    /// What to return to if the save fails, for each ID that was registered.
    previous: BTreeMap<String, PreviousInstance>,
}

#[derive(Default)]
struct PreviousInstance {
    entry: Option<SavedEntry>,
    running: Option<LocalInstance>,
}

/// Each variant has the IDs that were registered.
pub(super) enum SaveOutcome {
    Saved(Vec<String>),
    /// Also has the instances that the registrations had replaced.
    Reverted(Vec<String>, Vec<LocalInstance>),
}

pub(super) struct Persistence {
    cluster: Cluster,
    data_dir: PathBuf,
    state: FileState,
    /// The file as this server last read or wrote it.
    stamp: Option<FileStamp>,
    layout: Option<FileLayout>,
    /// The file needs a backup before it is written.
    is_damaged: bool,
    /// This includes invalid entries. A running save shares them until the next change.
    entries: Arc<SavedEntries>,
    invalid: BTreeMap<String, EntryError>,
    /// The IDs in the config files.
    configured: BTreeSet<String>,
    saving: Option<Unblocked<Result<FileLayout, ServicesFileError>>>,
    this_save: Batch,
    next_save: Batch,
}

impl Persistence {
    pub(super) async fn open(cluster: Cluster, data_dir: PathBuf) -> Persistence {
        let mut persistence = Persistence {
            cluster,
            data_dir,
            state: FileState::Unread,
            stamp: None,
            layout: None,
            is_damaged: false,
            entries: Arc::default(),
            invalid: BTreeMap::new(),
            configured: BTreeSet::new(),
            saving: None,
            this_save: Batch::default(),
            next_save: Batch::default(),
        };

        if matches!(persistence.data_dir.join(FILE).try_exists(), Ok(false)) {
            // A board without services starts no thread to read them.
            persistence.state = FileState::Current;
        } else {
            // A failure is reported as a condition.
            let _ = persistence.reopen().await;
        }
        persistence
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
    pub(super) async fn reopen(&mut self) -> Result<Vec<String>, ServiceError> {
        let data_dir = self.data_dir.clone();
        let stamp = FileStamp::read(&data_dir);
        let reading = unblock(move || saved::read(&data_dir));
        let contents = reading.await.inspect_err(|error| report_unread(&self.cluster, error));
        let contents = contents.map_err(ServiceError::Unread)?;

        self.stamp = stamp;
        self.layout = None;
        self.is_damaged = contents.damaged_line.is_some();
        if let Some(line) = contents.damaged_line {
            let path = self.data_dir.join(FILE);
            report_unread(&self.cluster, &ServicesFileError::Damaged { path, line });
        } else {
            self.cluster.clear(SERVICES_MISSING);
        }

        let changed = self.merge(contents);
        self.remove_configured();
        self.report_invalid();
        Ok(changed)
    }

    fn merge(&mut self, contents: FileContents) -> Vec<String> {
        let mut found = contents.entries;

        // Only a request removes an instance, so those that the file lacks are written back. A
        // damaged file waits for the next change, because the operator may want to repair it.
        let is_incomplete = self.entries.keys().any(|id| !found.contains_key(id));
        if (is_incomplete || contents.is_interrupted) && !self.is_damaged {
            self.state = FileState::Outdated;
        } else if is_incomplete && self.state == FileState::Current {
            self.state = FileState::Failed;
        } else if self.is_unread() {
            self.state = FileState::Current;
        }

        found.retain(|id, entry| self.entries.get(id) != Some(entry));
        let changed = found.keys().cloned().collect();
        self.invalid.retain(|id, _| !found.contains_key(id));
        self.entries_mut().extend(found);
        changed
    }

    /// Sets the IDs of the instances in the config files, which replace saved instances for good.
    pub(super) fn set_configured(&mut self, ids: BTreeSet<String>) {
        self.configured = ids;
        self.remove_configured();
    }

    fn remove_configured(&mut self) {
        for id in self.ids() {
            if self.configured.contains(&id) {
                log::info!("the config file replaces the added service {id}");
                self.remove(&id);
            }
        }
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

    /// `running` is the instance that `service` replaces.
    pub(super) fn insert(&mut self, service: &Service, running: Option<LocalInstance>) {
        let id = &service.id.id;
        let entry = self.entries_mut().insert(id.clone(), SavedEntry::new(service));
        self.next_save.previous.entry(id.clone()).or_insert(PreviousInstance { entry, running });
        self.mark_changed(id);
    }

    /// Returns whether the file had this entry.
    pub(super) fn remove(&mut self, id: &str) -> bool {
        for batch in [&mut self.this_save, &mut self.next_save] {
            if let Some(previous) = batch.previous.get_mut(id) {
                *previous = PreviousInstance::default();
            }
        }

        let was_saved = self.entries_mut().remove(id).is_some();
        if was_saved {
            self.mark_changed(id);
        }
        was_saved
    }

    fn entries_mut(&mut self) -> &mut SavedEntries {
        Arc::make_mut(&mut self.entries)
    }

    fn mark_changed(&mut self, id: &str) {
        assert!(!self.is_unread(), "an unread file is never changed");
        self.state = FileState::Outdated;
        self.next_save.changed.insert(id.to_owned());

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
        self.cluster.report(SERVICES_FILE_DAMAGED.report(details));
    }

    /// Sends the response once all changes so far are on disk.
    pub(super) fn respond_when_saved(&mut self, response: Response) {
        if matches!(self.state, FileState::Outdated | FileState::Failed) {
            self.state = FileState::Outdated;
            self.next_save.responses.push(response);
        } else if self.saving.is_some() {
            self.this_save.responses.push(response);
        } else {
            response.send();
        }
    }

    pub(super) fn is_backlogged(&self) -> bool {
        self.this_save.responses.len() + self.next_save.responses.len() >= WAITING_MAX
    }

    /// Saves any changes, and sends their responses. Never completes without changes. Cancel-safe.
    pub(super) async fn save(&mut self) -> SaveOutcome {
        if self.state == FileState::Outdated && self.saving.is_none() {
            self.start_save();
        }

        let layout = match finished(&mut self.saving).await {
            Ok(layout) => layout,
            Err(error) => return self.revert(error),
        };
        self.stamp = Some(layout.stamp);
        self.layout = Some(layout);
        self.is_damaged = false;

        let batch = mem::take(&mut self.this_save);
        if !batch.responses.is_empty() {
            self.cluster.clear(SERVICES_MISSING);
        }
        for response in batch.responses {
            response.send();
        }
        SaveOutcome::Saved(batch.previous.into_keys().collect())
    }

    fn start_save(&mut self) {
        let data_dir = self.data_dir.clone();
        let entries = self.entries.clone();
        let mut layout = self.layout.take();
        if let Some(layout) = &mut layout {
            layout.changed = mem::take(&mut self.next_save.changed);
        }
        let is_damaged = self.is_damaged;

        self.saving = Some(unblock(move || {
            if is_damaged {
                saved::back_up(&data_dir)?;
            }
            saved::write(&data_dir, &entries, layout)
        }));
        self.this_save = mem::take(&mut self.next_save);
        self.state = FileState::Current;
    }

    /// Also fails the changes for the next save, because they may build on the reverted changes.
    fn revert(&mut self, error: ServicesFileError) -> SaveOutcome {
        log::warn!("{error}");
        self.state = FileState::Failed;
        self.stamp = FileStamp::read(&self.data_dir);

        let error = Arc::new(error);
        let mut oldest = BTreeMap::new();
        for batch in [mem::take(&mut self.next_save), mem::take(&mut self.this_save)] {
            oldest.extend(batch.previous);
            for mut response in batch.responses {
                response.result = Err(ServiceError::Save(error.clone()));
                response.send();
            }
        }

        let ids = oldest.keys().cloned().collect();
        let mut replaced = Vec::new();
        for (id, previous) in oldest {
            match previous.entry {
                Some(entry) => self.entries_mut().insert(id, entry),
                None => self.entries_mut().remove(&id),
            };
            replaced.extend(previous.running);
        }
        SaveOutcome::Reverted(ids, replaced)
    }
}

fn report_unread(cluster: &Cluster, error: &ServicesFileError) {
    let details = format!("{error}. Services that were added at runtime may be missing");
    let fix = match error {
        ServicesFileError::Damaged { .. } => SERVICES_MISSING.fix(),
        ServicesFileError::NewerFormat { .. } => "upgrade Solder, or remove the file",
        _ => "make the file readable, and restart Solder",
    };
    cluster.warn(SERVICES_MISSING.with(details, fix));
}
