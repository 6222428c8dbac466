//! The files of devices in a full backup.

impl solder_backup::Part for crate::Devices {}
