//! The secret of an access token, and the formats in which clients send it.

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use solder_base::secret::Secret;
use solder_base::types::from_hex;
use solder_base::types::reserved::BROWSER_PREFIX;

const SECRET_BYTES: usize = 16;

/// The secret of an access token. It is random, so even a fast hash reveals nothing about it.
pub type TokenSecret = Secret<[u8; SECRET_BYTES]>;

/// The name and the secret of an access token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    pub name: String,
    pub secret: TokenSecret,
}

/// Browsers and scripts may leave out the padding.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The start of a Basic authentication header. Case does not matter.
const BASIC_PREFIX: &[u8] = b"basic ";

/// Returns whether the header uses HTTP Basic authentication, as `curl -u` and browsers do.
pub fn is_basic(header: &[u8]) -> bool {
    header.get(..BASIC_PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(BASIC_PREFIX))
}

/// Decodes the name and the password from a Basic authentication header.
pub fn parse_basic(header: &[u8]) -> Option<(String, String)> {
    if !is_basic(header) {
        return None;
    }

    let encoded = header[BASIC_PREFIX.len()..].trim_ascii();
    let decoded = BASE64.decode(encoded).ok()?;
    let pair = String::from_utf8(decoded).ok()?;

    let (name, password) = pair.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// The token of a header, with or without `Bearer` before it.
pub fn parse_bearer(header: &[u8]) -> Option<&str> {
    let text = str::from_utf8(header).ok()?.trim();
    match text.split_once(' ') {
        None => Some(text),
        Some((scheme, bearer)) if scheme.eq_ignore_ascii_case("bearer") => Some(bearer.trim()),
        Some(_) => None,
    }
}

impl Credential {
    /// Parses an `Authorization` header. Returns `None` if it does not have the format of an access
    /// token.
    ///
    /// ```text
    ///   Basic bGFwdG9wOjAxMjM..        curl -u laptop:0123.., browsers
    ///   Bearer laptop.0123..           the token, as most programs send it
    ///   laptop.0123..                  the token, as etcd's clients send it
    /// ```
    pub fn from_header(header: &[u8]) -> Option<Credential> {
        let text = str::from_utf8(header).ok()?.trim();
        if let Some((name, secret)) = parse_basic(text.as_bytes()) {
            return Credential::from_parts(name, &secret);
        }

        let (name, secret) = parse_bearer(text.as_bytes())?.rsplit_once('.')?;
        Credential::from_parts(name.to_owned(), secret)
    }

    /// Returns the name in a header that may be meant as an access token, even if its secret is
    /// malformed.
    pub fn name_in(header: &[u8]) -> Option<String> {
        match parse_basic(header.trim_ascii()) {
            Some((name, _)) => Some(name),
            None => Some(parse_bearer(header)?.rsplit_once('.')?.0.to_owned()),
        }
    }

    /// Returns `None` if `secret` does not have the format of an access token's secret.
    pub fn from_parts(name: String, secret: &str) -> Option<Credential> {
        let bytes = from_hex(&secret.trim().to_ascii_lowercase())?;
        Some(Credential { name, secret: Secret::new(bytes) })
    }

    /// Returns the name of the access token that the secret belongs to.
    pub fn token_name(&self) -> &str {
        self.name.trim_prefix(BROWSER_PREFIX)
    }

    /// Returns whether this is the credential of another board, whose name is `~` followed by
    /// hexadecimal digits.
    pub fn is_board(&self) -> bool {
        let Some(id) = self.name.strip_prefix('~') else { return false };
        !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// Returns the value for the browser's cookie, or `None` if this is not a browser's credential.
    pub fn cookie_value(&self) -> Option<String> {
        let token_name = self.name.strip_prefix(BROWSER_PREFIX)?;
        Some(format!("{token_name}.{}", self.secret.expose_hex()))
    }

    /// The form for `Authorization: Bearer` and for etcd's clients.
    pub fn to_token(&self) -> String {
        format!("{}.{}", self.name, self.secret.expose_hex())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn basic(pair: &str) -> String {
        format!("Basic {}", BASE64.encode(pair))
    }

    #[test]
    fn accepts_basic_bearer_and_bare_credentials() {
        let secret = "0f".repeat(16);
        let expected = Credential { name: "my.laptop".into(), secret: Secret::new([15; 16]) };

        for header in [
            basic(&format!("my.laptop:{secret}")),
            basic(&format!("my.laptop:{secret}")).replace('=', ""),
            basic(&format!("my.laptop:{}", secret.to_uppercase())).replace("Basic", "basic"),
            format!("Bearer my.laptop.{secret}"),
            format!("my.laptop.{secret}"),
        ] {
            let parsed = Credential::from_header(header.as_bytes());
            assert_eq!(parsed.as_ref(), Some(&expected), "{header}");
        }
        assert_eq!(expected.to_token(), format!("my.laptop.{secret}"));
    }

    #[test]
    fn rejects_malformed_credentials() {
        let secret = "0f".repeat(16);
        let short = &secret[1..];

        for header in [
            String::new(),
            secret.clone(),
            basic("my.laptop"),
            basic(&format!("my.laptop:{short}")),
            format!("Bearer my.laptop.{short}x"),
            format!("Digest my.laptop.{secret}"),
            "Basic %%%".into(),
        ] {
            assert_eq!(Credential::from_header(header.as_bytes()), None, "{header}");
        }
        assert_eq!(Credential::from_header(b"\xff\xfe"), None);
    }

    #[test]
    fn parses_passwords_and_login_tokens() {
        let header = format!("basic  {}", BASE64.encode("al:a:b "));
        assert_eq!(parse_basic(header.as_bytes()), Some(("al".into(), "a:b ".into())));
        assert_eq!(parse_basic(b"Basic %"), None);
        assert_eq!(parse_basic(b"abc.1"), None);

        assert_eq!(parse_bearer(b" abc.1 "), Some("abc.1"));
        assert_eq!(parse_bearer(b"bearer abc.1"), Some("abc.1"));
        assert_eq!(parse_bearer(b"Digest abc.1"), None);
    }
}
