//! Tests that the web UI keeps the screen on when it is installed as an app, as on a wall display.
//!
//! `start_kitchen` starts a board with a simulated lamp, whose switch shows that the page has
//! loaded.

use serde_json::json;

use super::browser::{Browser, DESKTOP};
use super::fixtures::{KITCHEN_LAMP, start_kitchen};

/// Imitates an installed app in Safari, which grants a wake lock only after a user gesture. The
/// array `locks` records the granted locks.
const SAFARI_APP: &str = "
    const realMatchMedia = matchMedia;
    window.matchMedia = query => query.includes('display-mode') ? { matches: true } : realMatchMedia(query);
    window.locks = [];
    addEventListener('pointerdown', () => { window.hasGesture = true }, true);
    navigator.wakeLock.request = async () => {
        if (!window.hasGesture) throw new DOMException('no gesture', 'NotAllowedError');
        locks.push({ released: false });
        return locks.at(-1);
    };";

/// Taps an empty part of the page. Unlike `click()` in JavaScript, this sends pointer events.
fn tap_background(browser: &mut Browser) {
    for kind in ["mousePressed", "mouseReleased"] {
        let event = json!({"type": kind, "x": 900, "y": 700, "button": "left", "clickCount": 1});
        browser.call("Input.dispatchMouseEvent", event);
    }
}

#[test]
#[ignore = "needs chromium"]
fn tap_requests_a_wake_lock_unless_one_is_held() {
    let mut browser = Browser::start();
    let server = start_kitchen();
    browser.call("Page.addScriptToEvaluateOnNewDocument", json!({"source": SAFARI_APP}));
    browser.set_width(DESKTOP);
    browser.open(&server, "");
    browser.wait_for(KITCHEN_LAMP);
    // There has been no gesture yet, so no lock is granted.
    assert_eq!(browser.eval("locks.length"), 0);

    tap_background(&mut browser);
    assert_eq!(browser.eval("locks.length"), 1);

    tap_background(&mut browser);
    assert_eq!(browser.eval("locks.length"), 1, "the first lock is still held");

    // A browser can release the lock, for example when the app is hidden.
    browser.eval("locks[0].released = true");
    tap_background(&mut browser);
    assert_eq!(browser.eval("locks.length"), 2);
    browser.assert_no_errors();
}
