//! The files of services in a full backup.

impl solder_backup::Part for crate::Services {}
