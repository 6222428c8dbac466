//! Settings as the `solder` binary uses them, and the config files that the package installs.
//! `tests/settings` tests the parser itself.

mod as_etcd;
mod check_config;
mod package;
mod systemd_notify;
