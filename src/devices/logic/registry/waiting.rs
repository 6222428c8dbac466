//! Finds the commands that wait in the store, whether their devices and boards exist or not.
//!
//! Clients write commands to the key `set`, and the board acknowledges them in `reason`. A command
//! waits until a report or `reason` has caught up with the revision of `set`.

use solder_base::types::Revision;

use super::DeviceRegistry;
use crate::{BoardList, DeviceName, PendingLevel};

impl DeviceRegistry {
    pub fn waiting_commands(&self) -> impl Iterator<Item = (DeviceName, PendingLevel)> {
        self.entries().filter_map(|(name, _)| {
            let waiting = self.waiting_command(&name)?;
            Some((name, waiting))
        })
    }

    /// Returns the command in `set` if it may still be executed, and can still be cancelled.
    pub fn waiting_command(&self, name: &DeviceName) -> Option<PendingLevel> {
        let device = self.entry(name)?;
        let (revision, Some(command)) = device.set? else { return None };
        if device.reason >= revision {
            return None;
        }

        let board = &name.board;
        let why = match &device.last_report {
            Some(report) if report.set >= revision.0.unsigned_abs() => {
                // A command without a lease stays, and applies to the next device with this name.
                if report.device.exists() || device.is_set_leased {
                    return None;
                }
                format!("{board} has no such device")
            }
            // Without reports or acknowledgements, nothing shows that the command still waits.
            None if !self.has_acknowledgements(board) => return None,
            _ => format!("{board} has not responded yet"),
        };

        let by = match &device.asked {
            Some((asked_revision, client)) if *asked_revision == revision => client.clone(),
            _ => String::new(),
        };
        Some(PendingLevel { level: command.to_string(), by, why, waits: true })
    }

    /// Returns the mod revision of a device's key `set`, or 0 if the key does not exist.
    pub fn command_revision(&self, name: &DeviceName) -> Revision {
        let set = self.entry(name).and_then(|device| device.set);
        set.map_or(Revision(0), |(revision, _)| revision)
    }

    /// Tells whether the board's keys `reason` show which commands it has executed.
    pub fn has_acknowledgements(&self, board: &str) -> bool {
        self.is_local(board) || self.list(board).is_none_or(BoardList::has_acknowledgements)
    }
}
