//! How the web UI displays unusual names and cluster states, and how it behaves as a wall display.

use serde_json::json;
use test_support::cluster::Cluster;
use test_support::server::free_address;
use test_support::wait::until;

use super::{Browser, LAMP, MARKUP, Server, board, call, hall, put, report, row, url};

const ADD_BOARD: &str = "[...document.querySelectorAll('main button')].some(button => button.innerText === 'Add a board')";

#[test]
fn a_long_sensor_name_leaves_the_value_visible_on_a_phone() {
    let Some(mut browser) = Browser::start() else { return };
    let folder = tempfile::tempdir().expect("a temporary directory");
    let [degrees, config] = ["degrees", "solder.toml"].map(|name| folder.path().join(name));
    std::fs::write(&degrees, "21").expect("free space");
    std::fs::write(&config, format!("[devices.temp]\nsensor = {degrees:?}\nunit = '°C'\n"))
        .expect("free space");
    let server = board(&["--name=kitchen", &format!("--config-file={}", config.display())]);
    browser.set_screen(320, false);
    browser.open(&url(&server, ""));
    for name in [
        "Wohnzimmerfussbodenheizungsvorlauftemperatur",
        "Temperature behind the old freezer in the cellar",
    ] {
        put(&server, "devices/kitchen/temp/label", name);
        browser
            .until(&format!("{}?.querySelector('.number')?.innerText.startsWith('21')", row(name)));
        let is_visible = "(() => {
            const [row, name, value] = ['.sensor', '.sensor .name', '.sensor .number small']
                .map(selector => document.querySelector(selector).getBoundingClientRect());
            return value.right <= row.right && row.right <= 320 && name.right <= value.left;
        })()";
        assert_eq!(browser.value(is_visible), true, "{name}");
    }
}

#[test]
fn a_room_with_only_favourites_has_no_empty_heading() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen"]);
    put(&server, "devices/kitchen/GPIO17/label", r#"{"room":"Garden","favourite":true}"#);
    let rooms =
        "[...document.querySelectorAll('.room h3')].map(heading => heading.innerText).join()";
    browser.set_screen(390, false);
    browser.open(&url(&server, ""));
    browser
        .until(&format!("document.querySelector('main > .tiles .tile') && {rooms} === 'Kitchen'"));
    // A wide screen shows the tile in its room.
    browser.set_screen(1280, false);
    browser
        .until(&format!("document.querySelector('.room .tile') && {rooms} === 'Garden,Kitchen'"));
}

#[test]
fn a_room_counts_only_the_devices_that_it_lists() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen"]);
    put(&server, "devices/kitchen/GPIO17/label", r#"{"favourite":true}"#);
    put(&server, "devices/kitchen/GPIO17/set", "on");
    let count = "document.querySelector('.room summary .muted')?.textContent";
    browser.set_screen(1280, false);
    browser.open(&url(&server, ""));
    browser.until(&format!("document.querySelector('.room .tile') && {count} === '1 on'"));
    browser.set_screen(360, false);
    browser.until(&format!("document.querySelector('main > .tiles .tile') && {count} === ''"));
}

#[test]
fn an_invalid_command_names_the_valid_commands() {
    let server = board(&["--name=kitchen"]);
    let response = call(&server, "PUT", "/devices/kitchen/GPIO17?command=onn", "");
    let expected =
        "is not a valid level. Use on, off or a percentage such as 40%, or auto, toggle or pulse";
    assert!(response.status == 400 && response.text().contains(expected), "{}", response.text());
}

#[test]
fn a_key_of_500_characters_leaves_space_for_its_value() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().started();
    let key = "0123456789".repeat(50);
    put(&server, &key, "hello");
    browser.set_screen(390, false);
    browser.open(&url(&server, "keys"));
    browser.until("document.querySelector('.tree .key')?.offsetHeight < 100");
    browser.value("document.querySelector('.tree .key').click()");
    browser.until("document.querySelector('dialog textarea')?.value === 'hello'");
    assert_eq!(browser.value("document.querySelector('dialog h2').offsetHeight < 100"), true);
    let save =
        "document.querySelector('dialog .main').getBoundingClientRect().bottom < innerHeight";
    assert_eq!(browser.value(save), true, "Save is visible without scrolling");
    browser.value("document.querySelector('dialog summary').click()");
    assert_eq!(browser.value("document.querySelector('dialog .copy code').innerText"), json!(key));
}

#[test]
fn right_to_left_names_keep_their_direction() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().started();
    hall(&server, &["lamp"]);
    report(&server, "lamp", "unknown", "no line");
    put(&server, "devices/hall/lamp/label", r#"{"name":"מנורה 2!","room":"مطبخ"}"#);
    put(&server, "מפתח!", "ערך!");
    let assert_rtl = |browser: &mut Browser, selectors: &[&str]| {
        for selector in selectors {
            let element = format!("document.querySelector({selector:?})");
            browser.until(&format!("{element} && getComputedStyle({element}).direction === 'rtl'"));
        }
    };
    browser.open(&url(&server, ""));
    assert_rtl(&mut browser, &[".row .name", ".room h3", "#status a bdi"]);
    assert_eq!(
        browser.value("getComputedStyle(document.querySelector('.row .subtitle')).direction"),
        "ltr"
    );
    browser.value("document.querySelector('.row .caption').click()");
    assert_rtl(&mut browser, &["dialog h2", "dialog header bdi"]);
    browser.value("document.querySelector('dialog').close(); location.hash = 'keys'");
    assert_rtl(&mut browser, &[".tree button .name", ".tree button .value"]);
}

#[test]
fn adding_a_board_is_not_offered_without_a_quorum() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().args(["--name=kitchen"]).started();
    browser.open(&url(&server, "boards"));
    browser.until(ADD_BOARD);
    // A second voter that never starts takes the quorum away.
    let voter = json!({"peerURLs": [format!("http://{}", free_address())]});
    let response = call(&server, "POST", "/v3/cluster/member/add", &voter.to_string());
    assert_eq!(response.status, 200, "{}", response.text());
    browser.until("document.querySelector('.condition[data-code=no-quorum][data-severity=error]')");
    assert_eq!(browser.value(ADD_BOARD), false);
    browser.value("location.hash = 'home'");
    browser.until("document.querySelector('.welcome')");
    assert_eq!(browser.value(ADD_BOARD), false);

    // The condition has a title and a severity, and a tap copies a command from its advice.
    browser.value("location.hash = 'boards'");
    let condition = "document.querySelector('.condition[data-code=no-quorum]')";
    browser
        .until(&format!("/^No quorum\\s*Error$/.test({condition}?.querySelector('h3').innerText)"));
    assert_eq!(browser.value(&format!("{condition}.innerText.includes('`')")), false);
    browser.value("navigator.clipboard.writeText = async text => { window.copied = text }; 0");
    let command = browser.value(&format!("{condition}.querySelector('.command code').innerText"));
    browser.value(&format!("{condition}.querySelector('.command').click()"));
    assert_eq!(browser.value("window.copied"), command);
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn a_board_without_a_quorum_explains_it_briefly() {
    let mut cluster = Cluster::with_voters(3);
    let address = free_address();
    cluster.put(0, "services/music/m0", &address.to_string());
    cluster.put(0, "demo/cut-off", "");
    cluster.kill(1);
    cluster.kill(2);
    let server = cluster.server(0);
    let service = format!(r#""details":"cannot connect to {address}. This board is cut off"#);
    until("the overview has the conditions", || {
        let overview = call(server, "GET", "/page/overview", "");
        overview.text().contains(&service) && overview.text().contains(r#""details":"offline"#)
    });

    let Some(mut browser) = Browser::start() else { return };
    browser.set_screen(360, false);
    browser.open(&url(server, "boards"));
    browser.until("/until you start m1 or m2\\./.test(document.body.textContent)");
    let condition = "document.querySelector('.condition[data-code=no-quorum]')";
    browser.until(&format!("{condition}?.querySelector('details')?.open === false"));
    assert_eq!(
        browser.value(&format!("{condition}.querySelectorAll('p').length")),
        1,
        "only the fix"
    );
    assert_eq!(
        browser.value("document.querySelector('.demo').querySelectorAll('button').length"),
        0
    );
    assert_eq!(browser.value("document.body.innerText.includes('version unknown')"), false);
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn the_message_of_a_failed_task_is_plain_text() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().started();
    let message = format!("run `reboot` {MARKUP}");
    put(&server, "solder/trouble/hall/render site.conf", &message);
    browser.open(&url(&server, "boards"));
    let condition = "document.querySelector('.condition[data-code=task-failed]')";
    browser.until(&format!("{condition}?.querySelector('p').innerText === {message:?}"));
    assert_eq!(browser.value(&format!("{condition}.querySelectorAll('code, img').length")), 0);
}

#[test]
fn a_board_shows_its_address_and_version() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().args(["--name=kitchen"]).started();
    let members = call(&server, "POST", "/v3/cluster/member/list", "{}");
    let members: serde_json::Value = serde_json::from_str(members.text()).expect("JSON");
    let peer_url = members["members"][0]["peerURLs"][0].as_str().expect("a URL");
    let host =
        peer_url.split_once("//").and_then(|(_, rest)| rest.rsplit_once(':')).expect("a host").0;
    browser.open(&url(&server, "boards"));
    let expected = format!("{host} · version {}", env!("CARGO_PKG_VERSION"));
    browser.until(&format!("document.querySelector('.board')?.innerText.includes({expected:?})"));
    browser.value("document.querySelector('.board .caption').click()");
    browser.until(&format!("document.querySelector('dialog')?.innerText.includes({peer_url:?})"));
}

/// Imitates an installed app in Safari, which grants a wake lock only after a user gesture.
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

#[test]
fn a_tap_requests_the_wake_lock() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen"]);
    browser.call("Page.addScriptToEvaluateOnNewDocument", json!({"source": SAFARI_APP}));
    browser.set_screen(1280, false);
    browser.open(&url(&server, ""));
    browser.until(LAMP);
    assert_eq!(browser.value("locks.length"), 0);
    let tap = |browser: &mut Browser| {
        for kind in ["mousePressed", "mouseReleased"] {
            let event =
                json!({"type": kind, "x": 900, "y": 700, "button": "left", "clickCount": 1});
            browser.call("Input.dispatchMouseEvent", event);
        }
        browser.value("locks.length")
    };
    assert_eq!(tap(&mut browser), 1);
    assert_eq!(tap(&mut browser), 1, "the lock is still held");
    browser.value("locks[0].released = true");
    assert_eq!(tap(&mut browser), 2);
    assert_eq!(browser.errors, [""; 0]);
}
