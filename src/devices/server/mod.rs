//! Runs devices in the server.

impl solder_daemon::Component for crate::Devices {}
