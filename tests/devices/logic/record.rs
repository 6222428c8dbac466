//! What a simulated SD card knows apart from its store, and what a rewind does to that.

use solder_device_logic::controller::{Controller, KnownOutputs};

/// The board's own record of its outputs, and the stamp of its data directory.
#[derive(Clone, Default)]
pub(crate) struct Record {
    pub(crate) known: KnownOutputs,
    /// The ID of the data directory. A restore and a join create a new directory.
    pub(crate) directory: String,
    /// A recovery and a salvage keep the directory, and count a rewind.
    pub(crate) rewinds: u64,
}

impl Record {
    /// Writes the controller's changes, as the server does whenever the controller is idle.
    pub(crate) fn update(&mut self, controller: &mut Controller) {
        let Some(changes) = controller.take_known_outputs() else { return };
        if changes.is_complete {
            self.known = KnownOutputs::default();
        }

        for (name, output) in changes.entries {
            self.known.revision = self.known.revision.max(output.revision);
            // Without a stamp, version 0 would look like the file of an early release.
            let is_stamped = !self.directory.is_empty();
            match output.state.filter(|known| is_stamped || known.state.version > 0) {
                Some(state) => self.known.states.insert(name, state),
                None => self.known.states.remove(&name),
            };
        }
    }

    pub(crate) fn replace_directory(&mut self) {
        self.directory.push('a');
        self.rewinds = 0;
    }
}
