//! The discovery service in real processes. Every server includes it, and `solder discovery serve`
//! runs it alone. It speaks etcd's v2 discovery protocol, whose details the API tests cover.

mod etcd_members;
mod late_boards;
mod new_command;
mod protocol;
mod serving;
mod v3;
