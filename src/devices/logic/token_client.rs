//! How the key `asked` and reports name a client that has an access token.

const PREFIX: &str = "access ";

/// Returns the name of the client that has this access token.
pub fn client_of_token(token: &str) -> String {
    format!("{PREFIX}{token}")
}

/// The inverse of [`client_of_token`]. The name of an anonymous client has more words.
pub fn token_of_client(client: &str) -> Option<&str> {
    client.strip_prefix(PREFIX).filter(|name| !name.contains(' '))
}
