//! Parses the web UI's cookies, which hold either an access token or a user's login token.

use solder_node::auth::{BROWSER_PREFIX, Credential};

use crate::http::Requester;

pub(crate) const ACCESS_COOKIE: &str = "solder";
pub(crate) const USER_COOKIE: &str = "solder-user";

/// The credential of a browser.
pub(super) fn access_cookie(requester: &Requester<'_>) -> Option<Credential> {
    parse_credential(requester.header("cookie")?)
}

/// The token of a signed-in user.
pub(super) fn user_token<'a>(requester: &'a Requester<'_>) -> Option<&'a str> {
    cookie_value(requester.header("cookie")?, USER_COOKIE)
}

fn cookie_value<'a>(cookies: &'a [u8], name: &str) -> Option<&'a str> {
    let mut cookies =
        str::from_utf8(cookies).ok()?.split(';').filter_map(|pair| pair.trim().split_once('='));
    cookies.find(|(other, _)| *other == name).map(|(_, value)| value)
}

fn parse_credential(cookies: &[u8]) -> Option<Credential> {
    let token = cookie_value(cookies, ACCESS_COOKIE)?;
    let Credential { name, secret } =
        Credential::from_header(format!("Bearer {token}").as_bytes())?;
    Some(Credential { name: format!("{BROWSER_PREFIX}{name}"), secret })
}

#[cfg(test)]
mod tests {
    use solder_node::auth::Secret;

    use super::*;

    #[test]
    fn the_cookie_among_others() {
        let secret = "0f".repeat(16);
        let own = Some(Credential { name: "~browser.my.phone".into(), secret: Secret([15; 16]) });
        assert_eq!(parse_credential(format!("a=b; solder=my.phone.{secret}; c").as_bytes()), own);
        for other in ["", "solder", "solder=", "solder=my.phone", "other=my.phone.0f", "\u{fffd}"] {
            assert_eq!(parse_credential(other.as_bytes()), None, "{other}");
        }
    }
}
