//! Solder's settings. The tests in `resolve` call the config parser in this process. The others
//! run the `solder` binary, or check the files that the package installs.

mod as_etcd;
mod check_config;
mod package;
mod resolve;
mod systemd_notify;
