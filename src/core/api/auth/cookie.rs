//! Parses the web UI's cookies, which hold either an access token or a user's login token.

use solder_auth::Credential;
use solder_base::types::reserved::BROWSER_PREFIX;
use solder_http::Requester;

pub const TOKEN_COOKIE: &str = "solder";
pub const USER_COOKIE: &str = "solder-user";

/// The header that makes a browser delete its access token.
pub(super) const DELETE_TOKEN_COOKIE: (&str, &str) =
    ("Set-Cookie", "solder=; Path=/page/; Max-Age=0");

/// Returns the access token of a browser that was connected to the web UI.
pub(super) fn token_cookie(requester: &Requester<'_>) -> Option<Credential> {
    parse_credential(requester.header("cookie")?)
}

/// Returns the login token of a signed-in user.
pub(super) fn user_token<'a>(requester: &'a Requester<'_>) -> Option<&'a str> {
    cookie_value(requester.header("cookie")?, USER_COOKIE)
}

/// Finds a cookie in a `Cookie` header, which looks like `a=1; b=2`.
fn cookie_value<'a>(cookies: &'a [u8], name: &str) -> Option<&'a str> {
    let cookies = str::from_utf8(cookies).ok()?;

    for cookie in cookies.split(';') {
        if let Some((cookie_name, value)) = cookie.trim().split_once('=')
            && cookie_name == name
        {
            return Some(value);
        }
    }
    None
}

/// Parses the access cookie, whose value has the form of a bearer token: `NAME.SECRET`.
fn parse_credential(cookies: &[u8]) -> Option<Credential> {
    let token = cookie_value(cookies, TOKEN_COOKIE)?;
    let header = format!("Bearer {token}");
    let Credential { name, secret } = Credential::from_header(header.as_bytes())?;

    // Browser tokens are stored under a prefix, which the cookie omits.
    Some(Credential { name: format!("{BROWSER_PREFIX}{name}"), secret })
}

#[cfg(test)]
mod tests {
    use solder_base::secret::Secret;

    use super::*;

    #[test]
    fn finds_the_token_cookie_among_other_cookies() {
        let secret = "0f".repeat(16);
        let header = format!("a=b; solder=my.phone.{secret}; c");

        let credential = parse_credential(header.as_bytes());

        let expected =
            Credential { name: "~browser.my.phone".into(), secret: Secret::new([15; 16]) };
        assert_eq!(credential, Some(expected));
    }

    #[test]
    fn ignores_missing_and_malformed_token_cookies() {
        for bad in ["", "solder", "solder=", "solder=my.phone", "other=my.phone.0f", "\u{fffd}"] {
            assert_eq!(parse_credential(bad.as_bytes()), None, "{bad}");
        }
    }
}
