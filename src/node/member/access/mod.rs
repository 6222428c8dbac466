//! Access tokens, which let laptops, phones and programs on other machines use the store.

pub(super) mod browser_login;
mod expiry;
pub(super) mod tokens;
