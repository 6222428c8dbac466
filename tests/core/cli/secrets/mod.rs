//! People paste help texts, errors, lists and logs into forums, so none of them may show a secret.
//!
//! The tests put [`PASSWORD`] or [`TOKEN_SECRET`] wherever a secret can be, and search all output
//! for both.

mod commands;
mod server;

use test_support::server::free_address;

/// Stands for a secret that the user chooses, such as a password or a token in a query string.
const PASSWORD: &str = "hunter2";

/// Stands for the secret part of a credential that Solder generates.
const TOKEN_SECRET: &str = "00112233445566778899aabbccddeeff";

/// Returns URLs with a login. Some are malformed, and the others have a password with a character
/// at which a parser might split the URL.
fn tricky_urls_with_password(scheme: &str) -> Vec<String> {
    let address = free_address();
    let mut urls = vec![format!("al:{PASSWORD}@{address}"), format!("{scheme}://{PASSWORD}@[::1")];
    for separator in ["@", ":", "/", "#", "?", " ", ",", "%40", "\""] {
        urls.push(format!("{scheme}://al:{PASSWORD}{separator}{PASSWORD}@{address}"));
    }
    urls
}

#[track_caller]
fn assert_no_secret(text: &str) {
    assert!(!text.is_empty(), "there is no output to check");
    assert!(!text.contains(PASSWORD) && !text.contains(TOKEN_SECRET), "{text}");
}
