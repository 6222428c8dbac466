//! Runs services in the server.

impl solder_daemon::Component for crate::Services {}
