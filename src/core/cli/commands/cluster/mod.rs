//! Commands that manage the cluster: members, users, backups and health.

pub(crate) mod access;
mod access_ca;
mod access_files;
mod access_revoke;
pub(crate) mod admin;
mod auth_check;
pub(crate) mod backup;
mod board_flags;
mod card;
pub(crate) mod check;
pub(crate) mod discovery;
pub(crate) mod endpoint;
pub(crate) mod invite;
pub(crate) mod join;
pub(crate) mod login;
pub(crate) mod member;
pub(crate) mod member_id;
pub(crate) mod peer_url;
pub(crate) mod restore;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod targets;
pub(crate) mod users;
