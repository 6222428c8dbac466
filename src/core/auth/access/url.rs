//! Parses the URL of an access token: `https://HOST:PORT,HOST:PORT/access/NAME#SECRET.PIN`.
//! `tokens` creates these URLs.

use solder_base::input::clean_url;
use solder_base::input::url::UrlParts;
use solder_base::secret::{Secret, SecretUrl};
use solder_base::types::from_hex;
use solder_base::types::reserved::BOARD_PREFIX;

use crate::credentials::Credential;

pub(super) const NAME_BYTES_MAX: usize = 64;

/// What is wrong with a URL. The message also says how to get a valid URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid access token URL: {}. Copy the whole line that `solder access new NAME` prints",
    self.reason()
)]
pub enum AccessUrlError {
    Invitation,
    NotHttps,
    MissingFragment,
    MissingPath,
    IncompleteSecret,
    IncompletePin,
    MissingHostOrName,
    HasLogin,
}

impl AccessUrlError {
    fn reason(&self) -> &'static str {
        match self {
            AccessUrlError::Invitation => "it is an invitation, which is for `sudo solder join`",
            AccessUrlError::NotHttps => "it does not begin with https://",
            AccessUrlError::MissingFragment => "the part from # on is missing",
            AccessUrlError::MissingPath => "it does not contain /access/",
            AccessUrlError::IncompleteSecret => "its secret is incomplete",
            AccessUrlError::IncompletePin => "its end is missing",
            AccessUrlError::MissingHostOrName => "the host or the token name is missing",
            AccessUrlError::HasLogin => "it contains a user name or password",
        }
    }
}

/// The parts of an access token's URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessUrl {
    /// `host:port` of boards.
    pub hosts: Vec<String>,
    pub credential: Credential,
    /// The SHA-256 of the CA certificate that the client must trust.
    pub pin: [u8; 32],
}

impl AccessUrl {
    /// Parses a URL as a user has pasted it, possibly with quotes or spaces around it.
    pub fn parse(text: &str) -> Result<AccessUrl, AccessUrlError> {
        let url = clean_url(text);
        if url.contains("/join/") {
            return Err(AccessUrlError::Invitation);
        }
        if SecretUrl::from(url.as_str()).has_login() {
            return Err(AccessUrlError::HasLogin);
        }

        let UrlParts { scheme, authority: hosts, path } = UrlParts::split(&url);
        if scheme.as_deref() != Some("https") {
            return Err(AccessUrlError::NotHttps);
        }
        let (path, secrets) = path.split_once('#').ok_or(AccessUrlError::MissingFragment)?;
        let name = path.trim_start_matches('/').strip_prefix("access/");
        let name = name.ok_or(AccessUrlError::MissingPath)?;

        let (secret, pin) = secrets.split_once('.').ok_or(AccessUrlError::IncompletePin)?;
        let secret = from_hex(secret).ok_or(AccessUrlError::IncompleteSecret)?;
        let pin = from_hex(pin).ok_or(AccessUrlError::IncompletePin)?;

        let hosts: Vec<_> =
            hosts.split(',').filter(|host| !host.is_empty()).map(str::to_owned).collect();
        let bare_name = name.trim_prefix(BOARD_PREFIX);
        if hosts.is_empty() || !is_valid_name(bare_name) {
            return Err(AccessUrlError::MissingHostOrName);
        }

        let credential = Credential { name: name.to_owned(), secret: Secret::new(secret) };
        Ok(AccessUrl { hosts, credential, pin })
    }
}

/// Restricts the name to characters that are safe in a URL, a bearer token and a key.
pub(super) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_safe_in_urls() {
        for good in ["laptop", "my.phone-2_b", &"a".repeat(64)] {
            assert!(is_valid_name(good), "{good}");
        }
        for bad in ["", "a b", "a/b", "a:b", "läptop", &"a".repeat(65)] {
            assert!(!is_valid_name(bad), "{bad}");
        }
    }

    fn valid_url() -> String {
        let secret = "0f".repeat(16);
        let pin = "a0".repeat(32);
        format!("https://10.0.0.5:2379,[fd00::5]:2379/access/laptop#{secret}.{pin}")
    }

    #[test]
    fn parses_urls_as_people_paste_them() {
        let url = valid_url();

        let parsed = AccessUrl::parse(&url).expect("a valid URL");
        assert_eq!(parsed.hosts, ["10.0.0.5:2379", "[fd00::5]:2379"]);
        assert_eq!(parsed.credential.to_token(), format!("laptop.{}", "0f".repeat(16)));
        assert_eq!(parsed.pin, [0xa0; 32]);

        for typed in [format!(" <{url}>\n"), url.replace('#', "%23"), format!("\"{url}\".")] {
            assert_eq!(AccessUrl::parse(&typed), Ok(parsed.clone()), "{typed}");
        }
    }

    #[test]
    fn errors_name_the_problem_and_the_fix() {
        let url = valid_url();

        for (typed, reason) in [
            (url.replace("https", "http"), "https://"),
            (url.split('#').next().unwrap_or_default().into(), "from # on"),
            (url[..url.len() - 1].to_owned(), "end is missing"),
            (url.replace("/access/", "/join/"), "invitation"),
            (url.replace("laptop", ""), "token name is missing"),
            ("laptop".into(), "https://"),
        ] {
            let error = AccessUrl::parse(&typed).expect_err(&typed).to_string();
            assert!(error.contains(reason), "{typed}: {error}");
            assert!(error.contains("solder access new"), "{typed}: {error}");
        }
    }
}
