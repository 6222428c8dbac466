//! Short-lived connections for a single request: the member list, the CA key, a certificate,
//! credentials, or joining.
//!
//! A new call between members is not an exchange, but a topic (`board_calls` in `solder_member`).

pub(super) mod ca_key;
pub(super) mod certificate;
pub(super) mod credentials;
pub(super) mod error;
pub(super) mod former_peer;
pub(super) mod join;
pub(super) mod lost_certificates;
pub(super) mod member_query;
pub(super) mod voters;
