//! The web UI in a real browser: what users see and do, at the widths of a desktop and a phone.

mod boards;
mod browser;
mod display;
mod outputs;
mod requests;
mod services;
use std::process::Command;

use serde_json::{Value, json};
use test_support::skip;

use self::browser::Browser;
use test_support::Server;
use test_support::certificates::certify;
use test_support::http::{Connection, Request, Response, Stream};
use test_support::program::server_binary;
use test_support::wait::until;

/// It would add an element and set a variable, if any text were taken for markup.
const MARKUP: &str = "<img src=x onerror=window.hacked=1><script>window.hacked=1</script>";

const SECTIONS: [&str; 4] = ["home", "boards", "services", "keys"];

fn call(server: &Server, method: &'static str, path: &str, body: &str) -> Response {
    let request = Request { method, ..Request::post(path, body.as_bytes()) };
    Connection::open(server.address())
        .and_then(|mut connection| connection.call(&request))
        .expect("an answer")
}

fn path(key: &str) -> String {
    format!("/kv/{}", key.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>())
}

fn put(server: &Server, key: &str, value: &str) {
    assert_eq!(call(server, "PUT", &path(key), value).status, 200);
}

/// What a board says of its devices, each with its line. The page shows no boards that are not
/// members, so this one has the server's id.
fn list(server: &Server, board: &str, devices: &[(&str, &str)]) {
    let status = call(server, "POST", "/v3/maintenance/status", "{}").text().to_owned();
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let id: u64 =
        status["header"]["member_id"].as_str().and_then(|id| id.parse().ok()).expect("an id");
    let listed = |(name, line): &(&str, &str)| {
        ((*name).to_owned(), json!({"line": line, "direction": "output"}))
    };
    let devices: serde_json::Map<String, Value> = devices.iter().map(listed).collect();
    let value = json!({"lines": [], "devices": devices, "member": format!("{id:x}")});
    put(server, &format!("devices/{board}"), &value.to_string());
}

/// A board with a simulated lamp and a simulated button.
fn board(args: &[&str]) -> Server {
    let server = Server::new().args(&[&["--gpio=simulated"], args].concat()).started();
    put(&server, "devices/kitchen/GPIO17/set", "off");
    put(&server, "devices/kitchen/GPIO27/set", "input");
    // The board creates the devices asynchronously, after it has read these keys.
    for key in ["devices/kitchen/GPIO17", "devices/kitchen/GPIO27"] {
        until(&format!("{key} is reported"), || call(&server, "GET", &path(key), "").status == 200);
    }
    server
}

fn url(server: &Server, section: &str) -> String {
    format!("http://{}/#{section}", server.address())
}

const LAMP: &str = "document.querySelector('[role=switch][aria-label=\"GPIO17, Kitchen\"]')";

#[test]
fn a_lamp_is_switched_by_keyboard_alone() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen"]);
    browser.open(&url(&server, ""));
    browser.until(&format!("{LAMP}?.ariaChecked === 'false'"));
    for _ in 0..20 {
        browser.press("Tab", 9, "");
        if browser.value(&format!("document.activeElement === {LAMP}")) == json!(true) {
            break;
        }
    }
    browser.press(" ", 32, " ");
    // The board has reported it, not the page assumed it.
    browser.until(&format!("{LAMP}.ariaChecked === 'true' && !{LAMP}.ariaBusy"));
    // The page gets a board's own reports before they are stored.
    until("the level is stored", || {
        call(&server, "GET", "/kv/devices/kitchen/GPIO17", "").text() == "on"
    });
    assert_eq!(
        browser.value(&format!("document.activeElement === {LAMP}")),
        json!(true),
        "it keeps the focus"
    );
    // A change by another client is live.
    put(&server, "devices/kitchen/GPIO17/set", "off");
    browser.until(&format!("{LAMP}.ariaChecked === 'false'"));
    assert_eq!(browser.errors, [""; 0]);
}

/// `--cors` is for the API. The page has changes that no other site may ask for.
#[test]
fn other_sites_stay_out_whatever_cors_allows() {
    let server = Server::new().args(["--cors=*"]).started();
    let status = |path: &str, name: &str, value: &str| {
        let headers = [(name.to_owned(), value.to_owned())];
        let request = Request { headers: &headers, ..Request::get(path) };
        let answer =
            Connection::open(server.address()).and_then(|mut connection| connection.call(&request));
        answer.expect("an answer").status
    };
    assert_eq!(status("/version", "Origin", "http://app.example"), 200);
    assert_eq!(status("/page/board", "Origin", "http://app.example"), 403);
    assert_eq!(status("/page/board", "Sec-Fetch-Site", "cross-site"), 403);
    assert_eq!(status("/page/board", "Sec-Fetch-Site", "same-origin"), 200);
}

/// A page that shows all sections, once it has them.
fn open_page(server: &Server) -> Stream {
    let connection = Connection::open(server.address()).expect("it listens");
    let mut page =
        Stream::open(connection, &Request::get("/page/events?show=boards,devices,services&keys="))
            .expect("a stream");
    while !page
        .message()
        .expect("an open stream")
        .expect("an open stream")
        .starts_with(b"event: boards")
    {}
    page
}

/// Ten phones are more than most homes have.
#[test]
fn ten_open_pages_take_little_memory() {
    let server = board(&["--name=kitchen"]);
    let private = || server.usage().anonymous_bytes();
    // The first page needs what the others share.
    drop(open_page(&server));
    let Some(before) = private() else {
        return skip::unsupported("the kernel does not report private memory");
    };
    let pages: Vec<Stream> = (0..10).map(|_| open_page(&server)).collect();
    let each = private().expect("as before").saturating_sub(before) / 10;
    drop(pages);
    println!("{each} bytes for each page");
    assert!(each < 100_000, "{each} bytes for each page");
}

#[test]
fn texts_of_users_stay_text() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().args(["--name=<img><b>kitchen"]).started();
    put(&server, MARKUP, MARKUP);
    put(
        &server,
        &format!("services/{}/{}", MARKUP.replace('/', "|"), MARKUP.replace('/', "|")),
        r#"{"healthy":false,"error":"<img src=x onerror=window.hacked=1>","tags":["<img src=x>"]}"#,
    );
    let info = json!({"state": MARKUP, "direction": "output", "line": MARKUP, "error": MARKUP, "unit": MARKUP});
    list(&server, "<img src=x>", &[("<img src=x>", MARKUP)]);
    put(&server, "devices/<img src=x>/<img src=x>/info", &info.to_string());
    for section in SECTIONS {
        browser.open(&url(&server, section));
        // The previous section stays until the page has handled the new fragment.
        browser.until(&format!(
            "document.querySelector('main.{section}')?.innerText.includes('<img')"
        ));
        assert_eq!(
            browser.value("document.querySelectorAll('main img, main script').length"),
            json!(0),
            "{section}"
        );
        assert_eq!(browser.value("window.hacked ?? null"), json!(null), "{section}");
    }
    browser.value("document.querySelector('.tree a, .tree button').click()");
    assert_eq!(browser.value("window.hacked ?? null"), json!(null));
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn every_width_and_every_control_has_its_place_and_name() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen"]);
    put(&server, &"long".repeat(60), &"value ".repeat(100));
    put(&server, "services/web/kitchen", r#"{"addresses":["10.0.0.7"],"port":80}"#);
    browser.open(&url(&server, ""));
    for (width, is_dark) in [(1280, false), (390, false), (390, true), (1280, true)] {
        browser.set_screen(width, is_dark);
        for section in SECTIONS {
            browser.value(&format!("location.hash = '{section}'"));
            browser.until(SHOWN);
            let wide = browser.value(
                "document.documentElement.scrollWidth - document.documentElement.clientWidth",
            );
            assert_eq!(wide, json!(0), "{section} at {width}");
            let controls = browser.controls();
            assert!(controls.len() > 4, "{controls:?}");
            assert!(controls.iter().all(|(_, name)| !name.is_empty()), "{section}: {controls:?}");
        }
    }
    assert_eq!(browser.errors, [""; 0]);
}

/// Something of each section.
const SHOWN: &str =
    "document.querySelector('main .row, main .board, main .list li, main .tree li')";

/// Controls that a thumb may miss. The area of a switch is larger than what is seen of it.
const SMALL: &str =
    "[...document.querySelectorAll('nav a, main a, main button, main input, main summary')]
    .filter((one) => one.offsetWidth)
    .filter((one) => {
        const area = getComputedStyle(one, '::after');
        const more = area.position === 'absolute' ? parseFloat(area.height) : 0;
        return one.offsetWidth < 44 || Math.max(one.offsetHeight, more) < 44;
    })
    .map((one) => one.outerHTML)";

#[test]
fn a_phone_has_large_touch_targets_and_fits_text_of_twice_the_size() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen"]);
    put(&server, "a/b", "value");
    let error = format!("http://localhost:8080/{}: connection refused", "health".repeat(9));
    let service = json!({"port": 8080, "healthy": false, "error": error});
    put(&server, "services/web/kitchen", &service.to_string());
    browser.set_screen(390, false);
    browser.open(&url(&server, ""));
    for size in [16, 32] {
        browser.call("Page.setFontSizes", json!({"fontSizes": {"standard": size}}));
        browser
            .until(&format!("getComputedStyle(document.documentElement).fontSize === '{size}px'"));
        for place in ["boards", "services", "keys", "keys/612f", "home"] {
            browser.value(&format!("location.hash = '{place}'"));
            browser.until(SHOWN);
            let wide = browser.value(
                "document.documentElement.scrollWidth - document.documentElement.clientWidth",
            );
            assert_eq!(wide, json!(0), "{place} at {size}");
            assert_eq!(browser.value(SMALL), json!([]), "{place} at {size}");
        }
        browser.until(LAMP);
        let lines = format!("{LAMP}.closest('li').querySelector('.name').offsetHeight / {size}");
        assert!(
            browser.value(&lines).as_f64().expect("a height") < 2.0,
            "the name of the lamp is broken"
        );
    }
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn a_key_is_changed_unless_it_has_changed() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().started();
    put(&server, "greeting", "hello");
    browser.open(&url(&server, "keys"));
    let open = "document.querySelector('.tree .key').click()";
    let save = "[...document.querySelectorAll('dialog button')].find(one => one.textContent === 'Save').click()";
    // The keys can arrive before the event stream has started. The board's name arrives after it.
    browser.until("document.querySelector('.tree .key') && document.querySelector('.identity')");
    browser.value(open);
    browser.until("document.querySelector('dialog textarea')?.value === 'hello'");
    browser.value("document.querySelector('dialog textarea').value = 'mine'");
    put(&server, "greeting", "theirs");
    browser.until("document.querySelector('dialog .error').innerText.includes('Another client')");
    browser.value("window.warning = document.querySelector('dialog .error').innerText");
    browser.value(save);
    browser.until("!['', warning].includes(document.querySelector('dialog .error').innerText)");
    assert_eq!(call(&server, "GET", &path("greeting"), "").text(), "theirs");
    browser.press("Escape", 27, "");
    browser.until(
        "!document.querySelector('dialog') && document.querySelector('.tree .value').innerText === 'theirs'",
    );
    browser.value(open);
    browser.until("document.querySelector('dialog textarea')?.value === 'theirs'");
    browser.value("document.querySelector('dialog textarea').value = 'mine'");
    browser.value(save);
    browser.until("document.querySelector('.tree .value').innerText === 'mine'");
    assert_eq!(browser.errors, [""; 0]);
}

/// Boards as a page sees them, each with a lamp at GPIO17 whose key has at least this size.
fn many_boards(server: &Server, bytes: usize) {
    for number in 1..=50 {
        let info = json!({"state": "off", "direction": "output", "line": "GPIO17", "time": " ".repeat(bytes)});
        list(server, &format!("Küche-{number}"), &[("lamp", "GPIO17")]);
        put(server, &format!("devices/Küche-{number}/lamp/info"), &info.to_string());
        put(
            server,
            &format!("services/ssh/Küche-{number}"),
            r#"{"addresses":["10.0.0.7"],"port":22}"#,
        );
    }
}

const FOUND: &str = "[...document.querySelectorAll('.row')].map(one => one.closest('.room').querySelector('h3').innerText).join()";

#[test]
fn a_device_is_found_among_those_of_fifty_boards() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen"]);
    many_boards(&server, 0);
    browser.set_screen(390, false);
    browser.open(&url(&server, ""));
    browser.until("document.querySelectorAll('.room').length === 51");
    let screens = browser.value("document.documentElement.scrollHeight / innerHeight");
    assert!(screens.as_f64().expect("a number") < 5.0, "{screens} screens");
    browser.value("document.querySelector('main input[type=search]').focus()");
    let search = |browser: &mut Browser, text: &str| {
        browser.value("document.activeElement.select()");
        browser.call("Input.insertText", json!({"text": text}));
    };
    for (text, found) in [
        ("KUCHE-7 lamp", "Küche-7"),
        ("küche-1 gpio17 -12", "Küche-12"),
        ("kitchen/gpio17", "Kitchen"),
    ] {
        search(&mut browser, text);
        browser.until(&format!("{FOUND} === '{found}'"));
        browser.until("document.querySelector('main .filter p').innerText === '1 of 52 devices'");
    }
    // A change by another client is shown, and the search stays active.
    put(&server, "devices/kitchen/GPIO17/set", "on");
    browser.until(&format!("{LAMP}?.ariaChecked === 'true' && {FOUND} === 'Kitchen'"));
    let field = browser.value("document.activeElement.type + ' ' + document.activeElement.value");
    assert_eq!(field, json!("search kitchen/gpio17"));
    search(&mut browser, "nowhere");
    browser.until(
        "document.querySelector('main .filter p').innerText.includes('No devices match “nowhere”')",
    );
    assert_eq!(browser.value(FOUND), json!(""));
    browser.press("Escape", 27, "");
    browser.until("document.querySelectorAll('.room').length === 51");
    browser.value("location.hash = 'keys'");
    browser.until("document.querySelector('.tree a.key')");
    browser.value("document.querySelector('main input[type=search]').focus()");
    search(&mut browser, "nowhere");
    browser
        .until("document.querySelector('main [role=status]').innerText.includes('No keys match “nowhere”')");
    assert_eq!(browser.errors, [""; 0]);
}

/// A board sends a long list in parts.
#[test]
fn no_board_vanishes_while_a_long_list_is_read_again() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().started();
    many_boards(&server, 4000);
    browser.open(&url(&server, ""));
    browser.until("document.querySelectorAll('.room').length === 50");
    browser.value("location.hash = 'boards'");
    browser.until("document.querySelector('main .board')");
    browser.value(
        "window.least = 50;
         new MutationObserver(() => {
             const count = document.querySelectorAll('.room').length;
             if (count) window.least = Math.min(window.least, count);
         }).observe(document.querySelector('main'), { childList: true, subtree: true });
         location.hash = 'home'",
    );
    browser.until("document.querySelectorAll('.room').length === 50");
    put(
        &server,
        "devices/Küche-50/lamp/info",
        r#"{"state":"on","direction":"output","line":"GPIO17"}"#,
    );
    browser.until("document.querySelector('.row[data-appearance=on]')");
    assert_eq!(browser.value("window.least"), json!(50));
}

#[test]
fn outdated_state_is_marked_while_the_board_is_unreachable() {
    let Some(mut browser) = Browser::start() else { return };
    let mut server = board(&["--name=kitchen"]);
    browser.open(&url(&server, ""));
    browser.until(&format!("{LAMP}?.ariaChecked === 'false'"));
    server.kill();
    browser.until("document.querySelector('#notice').innerText.includes('kitchen is unreachable')");
    browser.until(&format!(
        "{LAMP}.disabled && {LAMP}.closest('li').dataset.appearance === 'outdated'"
    ));
    // The other sections can be looked at, and this one again.
    browser.value("location.hash = 'boards'");
    browser.until("document.querySelector('main .board') && !document.querySelector('main .row')");
    browser.value("location.hash = 'home'");
    browser.until(&format!("{LAMP}?.ariaChecked === 'false'"));
    server.start();
    browser.until(&format!("!document.querySelector('#notice').innerText && !{LAMP}.disabled"));
}

/// The address of the code is all that a phone gets.
#[test]
fn a_phone_scans_the_code_and_switches_a_lamp() {
    let Some(mut browser) = Browser::start() else { return };
    let scratch = tempfile::tempdir().expect("a directory");
    let files = certify(scratch.path(), vec!["127.0.0.1".to_owned()]);
    // Browsers have no certificate of their own.
    let files = files
        .iter()
        .filter(|flag| !flag.contains("trusted-ca"))
        .map(|flag| flag.replace("--peer-", "--"));
    let flags: Vec<String> = ["--name=kitchen".to_owned()].into_iter().chain(files).collect();
    let server = board(&flags.iter().map(String::as_str).collect::<Vec<_>>());
    let endpoint = format!("--endpoints=http://{}", server.address());
    let made = Command::new(server_binary())
        .args([&endpoint, "access", "new", "phone"])
        .output()
        .expect("it runs");
    let printed = String::from_utf8_lossy(&made.stderr).into_owned();
    let code = printed.split_whitespace().find(|word| word.contains("/#phone.")).expect(&printed);
    let (_, code) = code.split_once('#').expect("a code");
    browser.set_screen(390, false);
    browser.open(&format!("https://{}/#{code}", server.address()));
    browser.until(&format!("{LAMP}?.ariaChecked === 'false'"));
    assert_eq!(
        browser.value("location.hash + document.cookie"),
        json!(""),
        "the code and the secret are nowhere"
    );
    browser.value(&format!("{LAMP}.click()"));
    browser.until(&format!("{LAMP}.ariaChecked === 'true'"));
    // Opening the web UI renews a cookie that is about to expire.
    let cookie = |browser: &mut Browser| {
        let urls = [format!("https://{}/page/", server.address())];
        browser.call("Network.getCookies", json!({"urls": urls}))["cookies"][0].clone()
    };
    let (original, now_s) =
        (cookie(&mut browser), browser.value("Date.now() / 1000").as_f64().expect("a time"));
    let expiring = json!({
        "name": original["name"], "value": original["value"], "url": format!("https://{}/page/", server.address()),
        "path": "/page/", "secure": true, "httpOnly": true, "sameSite": "Strict", "expires": now_s + 3600.0,
    });
    browser.call("Network.setCookie", expiring);
    browser.open(&format!("https://{}/", server.address()));
    let is_signed_in = "document.querySelector('.identity')?.innerText === 'kitchen, as phone'";
    browser.until(is_signed_in);
    let renewed = cookie(&mut browser);
    assert!(renewed["expires"].as_f64().expect("a time") > now_s + 399.0 * 86_400.0, "{renewed}");
    for field in ["value", "secure", "httpOnly", "sameSite"] {
        assert_eq!(renewed[field], original[field], "{field}");
    }
    // The phone stays signed in if it scans the used code again, which opens a new tab.
    browser.call("Page.navigate", json!({"url": "about:blank"}));
    browser.open(&format!("https://{}/#{code}", server.address()));
    browser.until(&format!("{is_signed_in} && {LAMP}"));
    // A code for another access token shows an error.
    let other = code.replace("phone.", "tablet.");
    browser.call("Page.navigate", json!({"url": "about:blank"}));
    browser.open(&format!("https://{}/#{other}", server.address()));
    browser.until("document.querySelector('main .error')?.innerText");
    browser.open(&format!("https://{}/", server.address()));
    browser.until(is_signed_in);
    let revoked =
        Command::new(server_binary()).args([&endpoint, "access", "revoke", "phone"]).status();
    assert!(revoked.expect("it runs").success());
    browser.until("document.querySelector('main').innerText.includes('Connect this browser')");
}

/// What the board hall says of its devices.
fn hall(server: &Server, devices: &[&str]) {
    let devices: Vec<(&str, &str)> = devices.iter().map(|name| (*name, "GPIO17")).collect();
    list(server, "hall", &devices);
}

/// `error`: why the lamp, which is to be on, has failed.
fn report(server: &Server, device: &str, state: &str, error: &str) {
    let wanted = if error.is_empty() { "" } else { "on" };
    let info = json!({"state": state, "direction": "output", "line": "GPIO17", "error": error, "wanted": wanted});
    put(server, &format!("devices/hall/{device}/info"), &info.to_string());
}

/// What the page shows of a device of hall, by the name that people see.
fn row(name: &str) -> String {
    format!(
        "[...document.querySelectorAll('.row')].find(one => one.querySelector('.name').innerText === '{name}')"
    )
}

#[test]
fn a_command_that_waits_is_there_after_a_reload_and_can_be_cancelled() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().args(["--name=kitchen"]).started();
    hall(&server, &["lamp"]);
    report(&server, "lamp", "on", "");
    browser.open(&url(&server, ""));
    let switch = "document.querySelector('[role=switch][aria-label=\"Lamp, Hall\"]')";
    browser.until(&format!("{switch}?.ariaChecked === 'true'"));
    // The board is lost. Its last state stays, and a command waits for it.
    assert_eq!(call(&server, "DELETE", &path("devices/hall/lamp/info"), "").status, 200);
    browser.until(&format!("{}?.dataset.appearance === 'outdated'", row("Lamp")));
    browser.value(&format!("{switch}.click()"));
    let waits =
        format!("{}?.innerText.includes('Switches to off when hall is back online')", row("Lamp"));
    browser.until(&waits);
    assert_eq!(call(&server, "GET", &path("devices/hall/lamp/set"), "").text(), "off");
    // A URL without a fragment loads the page again. `Page.reload` would not wait for that.
    browser.open(&format!("http://{}/", server.address()));
    browser.until(&waits);
    browser.value(&format!(
        "[...{}.querySelectorAll('button')].find(one => one.innerText === 'Cancel').click()",
        row("Lamp")
    ));
    browser.until(&format!("!{waits}"));
    assert_eq!(call(&server, "GET", &path("devices/hall/lamp/set"), "").status, 404);
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn a_removed_device_disappears_while_it_has_the_focus() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().started();
    hall(&server, &["fan", "lamp"]);
    report(&server, "fan", "on", "");
    report(&server, "lamp", "on", "");
    browser.open(&url(&server, ""));
    browser.until(&format!("{} && {}", row("Fan"), row("Lamp")));
    browser.value("document.querySelector('[role=switch][aria-label=\"Lamp, Hall\"]').focus()");
    hall(&server, &["fan"]);
    browser.until(&format!("!{}", row("Lamp")));
    assert_eq!(browser.value("document.querySelectorAll('.row').length"), json!(1));
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn a_failed_device_shows_its_reason_and_no_level() {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::new().started();
    hall(&server, &["lamp"]);
    report(&server, "lamp", "on", "");
    browser.open(&url(&server, ""));
    let switch = "document.querySelector('[role=switch][aria-label=\"Lamp, Hall\"]')";
    browser.until(&format!("{switch}?.ariaChecked === 'true'"));
    browser.value(&format!("{switch}.focus()"));
    report(&server, "lamp", "unknown", "the line is used by lircd");
    browser.until(&format!("{}.innerText.includes('the line is used by lircd')", row("Lamp")));
    // The command can be given again, also by keyboard.
    assert_eq!(browser.value("document.activeElement.innerText"), json!("Retry"));
    assert_eq!(browser.value(&format!("Boolean({switch})")), json!(false), "there is no level");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn a_program_that_failed_is_red_although_its_state_is_signed_in() {
    let Some(mut browser) = Browser::start() else { return };
    let server = board(&["--name=kitchen"]);
    hall(&server, &["blinds"]);
    let report = json!({"state": "off", "direction": "output", "line": "/bin/blinds", "wanted": "on", "error": "no motor"});
    put(&server, "devices/hall/blinds/info", &report.to_string());
    put(&server, "solder/trouble/hall/render site.conf", "the check fails");
    browser.open(&url(&server, ""));
    browser.until(
        "/Failed: no motor.*Retry/s.test(document.querySelector('[data-appearance=failed]')?.innerText)",
    );
    browser.open(&url(&server, "boards"));
    browser.until("/1 task failed.*Task failed: render site.conf.*the check fails.*on hall/s.test(document.body.innerText)");
    let status = Command::new(server_binary())
        .args(["status", "--endpoints", &server.address().to_string()])
        .output();
    let status = String::from_utf8_lossy(&status.expect("it runs").stdout).into_owned();
    assert!(status.contains("hall/blinds") && status.contains("no motor"), "{status}");
}

const FORM_ERROR: &str = "document.querySelector('dialog form .error').innerText";

#[test]
fn automations_are_changed_and_paused_on_a_phone() {
    let Some(mut browser) = Browser::start() else { return };
    let folder = tempfile::TempDir::new().expect("a temporary directory");
    let [degrees, config] = ["degrees", "solder.toml"].map(|name| folder.path().join(name));
    std::fs::write(&degrees, "19").expect("free space");
    std::fs::write(&config, format!("[devices.temp]\nsensor = {degrees:?}\nunit = '°C'\n"))
        .expect("free space");
    let server =
        board(&["--name=kitchen", "--trust-clock", &format!("--config-file={}", config.display())]);
    let (threshold, schedule) =
        ("devices/kitchen/GPIO17/wire/kitchen/temp", "devices/kitchen/GPIO17/schedule");
    put(&server, threshold, "below 20 until 21 min-off 1ms while kitchen/GPIO27 off");
    put(&server, schedule, "paused 18:00 to 23:00 on mon-fri");
    put(&server, "devices/kitchen/temp/label", MARKUP);
    browser.set_screen(360, false);
    browser.open(&url(&server, ""));
    let tap = |browser: &mut Browser, selector: &str| {
        browser.until(&format!("document.querySelector({selector:?})"));
        browser.value(&format!("document.querySelector({selector:?}).click()"));
    };
    let shows = |browser: &mut Browser, text: &str| {
        browser.until(&format!("document.body.innerText.includes({text:?})"))
    };
    let save = |browser: &mut Browser, field: usize, value: &str| {
        browser.value(&format!(
            "document.querySelectorAll('dialog form input')[{field}].value = {value:?}"
        ));
        tap(browser, "dialog form .main");
    };
    let stored = |key: &str| call(&server, "GET", &path(key), "").text().to_owned();
    tap(&mut browser, "[data-id='kitchen/GPIO17 details']");
    shows(
        &mut browser,
        &format!(
            "On when {MARKUP} is below 20 °C, off at 21 °C, off for at least 1 ms, but only while GPIO27 is off."
        ),
    );
    shows(&mut browser, "Next: off at 21 °C");
    assert_eq!(browser.value("[...document.querySelectorAll('dialog *')].some((one) => one.getBoundingClientRect().right > innerWidth)"), false);

    tap(&mut browser, "[aria-label^='Edit: On when']");
    save(&mut browser, 1, "19");
    browser.until(FORM_ERROR);
    save(&mut browser, 1, "22,5");
    shows(&mut browser, "Next: off at 22.5 °C");
    assert_eq!(stored(threshold), "below 20 until 22.5 min-off 1ms while kitchen/GPIO27 off");
    tap(&mut browser, "[aria-label^='Pause: On when']");
    browser.until(&format!(
        "{LAMP}.ariaChecked === 'false' && !document.querySelector('dialog form')"
    ));

    tap(&mut browser, "[aria-label='Edit: On from 18:00 to 23:00 (Mon–Fri).']");
    save(&mut browser, 0, "sunset");
    browser.until(FORM_ERROR);
    save(&mut browser, 0, "5pm");
    tap(&mut browser, "[aria-label^='Resume: On from 17:00']");
    shows(&mut browser, "Next: o");
    assert_eq!(stored(schedule), "17:00 to 23:00 on mon-fri");
    assert_eq!(
        (browser.value("window.hacked"), browser.errors.len()),
        (Value::Null, 0),
        "{:?}",
        browser.errors
    );
}
