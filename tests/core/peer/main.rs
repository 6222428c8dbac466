//! Tests of the peer transport, which carries messages between members, over real sockets.

mod ca_backup;
mod ca_key;
mod connections;
mod damaged_files;
mod fixture;
mod guest_proof;
mod identity;
mod join;
mod key_auth;
mod key_renewal;
mod key_renewal_files;
mod key_revocation;
mod lanes;
mod malformed_input;
mod member_list;
mod member_table;
mod raft_status;
mod rejections;
mod tls_files;
mod versions;
mod wiped_disk;
