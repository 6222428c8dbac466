//! Users, access tokens and their rights. This crate is internal, and its API may change at any
//! time.
//!
//! | module, from the top | contents |
//! |---|---|
//! | `access` | [`Access`], which stores a running member's users and tokens, and identifies clients |
//! | `credentials` | secrets, passwords, JSON Web Tokens and [`Rights`] |
//!
//! `solder_api` determines what each request needs, and handles HTTP.

mod access;
mod credentials;

pub use self::access::{
    Access, AccessError, AccessTokenInfo, AccessUrl, AccessUrlError, CONSOLE, Login,
    NewAccessToken, RunningCommand, TokenGrant, UNIT_SCHEME, issue_unit_token, limited_tokens,
    prove_console, withdraw_console,
};
pub use self::credentials::{
    Credential, Jwt, JwtCache, JwtError, JwtKeys, LoginLimiter, Need, Options, PasswordCache,
    Rights, Scope, ScopeError, TokenSecret, VerifiedJwt, client_network, is_basic, parse_basic,
    parse_bearer, password,
};
