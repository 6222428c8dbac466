//! The server as a system service: under systemd, from the package, and in place of etcd.

mod as_etcd;
mod first_start;
mod package;
mod systemd_notify;
