//! The file `past/chips.json`, which keeps each line on its chip when another chip of the same
//! model appears. It is part of the board's `record`.
//!
//! ```text
//!   {"pcf8574:3":"pcf8574 at 1-0020","CBUS1":"ftdi-cbus at 1-1:1.0"}
//! ```
//!
//! A key is a line as the config spells it, so a renamed device stays on its chip too. An entry is
//! never removed. To move a device, the user writes an address that names the other chip.

use std::path::Path;

use solder_base::blocking::unblock;
use solder_datadir::board::record::CHIPS;

use super::agent::DeviceAgent;
use super::hardware::ChipBindings;

/// A missing or damaged file counts as empty. Blocks.
pub(super) fn read(data_dir: &Path) -> ChipBindings {
    CHIPS.file(data_dir).load_if_intact().unwrap_or_default()
}

impl DeviceAgent {
    /// Writes the file if a line has been bound since the last write.
    pub(super) fn record_chips(&mut self) {
        if self.is_recording_chips {
            return;
        }
        let Some(bindings) = self.lines.hardware.take_new_bindings() else { return };
        self.is_recording_chips = true;

        let file = CHIPS.file(self.files.data_dir());
        self.spawn(unblock(move || file.store(&bindings)), |agent, _, result| {
            agent.is_recording_chips = false;
            if let Err(error) = result {
                log::warn!(
                    "{error}. After a restart, a line may be taken for that of another chip"
                );
            }
        });
    }
}
