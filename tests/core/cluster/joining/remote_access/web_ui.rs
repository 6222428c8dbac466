//! A phone uses the web UI over HTTPS, and stays logged in when its board fails.
//!
//! Cookies are per board. So the web UI fetches a one-time login link, `ORIGIN/#CODE`, for each
//! other board in advance. The test makes the browser's requests with curl, from a fourth machine
//! on the LAN of three boards.
//!
//! | Path | Purpose |
//! |---|---|
//! | `/page/login` | Exchanges a code for a cookie |
//! | `/page/onward` | Returns the links to the other boards |
//! | `/page/keep` | Lets one board request a code from another |
//! | `/page/board` | An example of a request that needs a login |

use serde_json::{Value, json};
use test_support::assert_contains;

use super::{LAPTOP, https_origin, run_for_stderr, start_cluster};
use crate::cluster::joining::fixture::LanFixture;

struct LoginLink {
    origin: String,
    code: String,
}

impl LoginLink {
    fn parse(link: &str) -> Option<LoginLink> {
        let (origin, code) = link.split_once("/#")?;
        Some(LoginLink { origin: origin.to_owned(), code: code.to_owned() })
    }
}

/// A phone's browser, which keeps cookies between requests. It is curl on the `LAPTOP` machine.
struct Browser<'a> {
    lan: &'a LanFixture,
}

impl Browser<'_> {
    fn get(&self, url: &str) -> String {
        self.curl(&[url])
    }

    fn post(&self, url: &str, body: &Value) -> String {
        self.curl(&[url, "-H", "Content-Type: application/json", "-d", &body.to_string()])
    }

    fn login(&self, origin: &str, code: &str) -> String {
        self.post(&format!("{origin}/page/login"), &json!({ "code": code }))
    }

    fn links_to_other_boards(&self, origin: &str) -> [LoginLink; 2] {
        let response = self.get(&format!("{origin}/page/onward"));
        let links: Value = serde_json::from_str(&response).unwrap();
        let [first, second] = links["pages"].as_array().unwrap().as_slice() else {
            panic!("{links}")
        };
        [first, second].map(|page| LoginLink::parse(page["url"].as_str().unwrap()).unwrap())
    }

    fn curl(&self, args: &[&str]) -> String {
        let jar = self.lan.dir(LAPTOP).join("cookies").display().to_string();
        self.lan.curl(LAPTOP).ok([&["-b", &jar, "-c", &jar], args].concat())
    }
}

#[test]
#[ignore = "needs root and curl"]
fn the_web_ui_fails_over_with_one_time_login_codes() {
    const LOGGED_IN: &str = r#"{"access":"phone"}"#;
    const INVALID_CODE: &str = "already used";
    const NOT_A_BOARD: &str = "only a board of this cluster";

    let (mut lan, _) = start_cluster();
    // The command also prints a login link for a browser.
    let notes = run_for_stderr(&lan, 0, "access new phone");
    let first_link = notes.split_whitespace().find_map(LoginLink::parse).unwrap();

    let browser = Browser { lan: &lan };
    let first_board = https_origin(&lan, 0);
    assert_eq!(browser.login(&first_board, &first_link.code), LOGGED_IN);
    let [fallback, other] = browser.links_to_other_boards(&first_board);

    // A code works only on its own board, and only once.
    lan.kill(0);
    let browser = Browser { lan: &lan };
    assert_contains(&browser.login(&other.origin, &fallback.code), INVALID_CODE);
    assert_eq!(browser.login(&fallback.origin, &fallback.code), LOGGED_IN);
    assert_contains(&browser.get(&format!("{}/page/board", fallback.origin)), "\"version\"");
    assert_contains(&browser.login(&fallback.origin, &fallback.code), INVALID_CODE);

    // Only a board may request such a code. The server checks the caller first, so the token in the
    // body is just a placeholder.
    let url = format!("{}/page/keep", fallback.origin);
    let response = browser.post(&url, &json!({"token": "x.00"}));
    assert_contains(&response, NOT_A_BOARD);
}
