//! A browser tab that a test drives with CSS selectors and JavaScript expressions.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::{Server, wait};

use super::chromium::{Chromium, PoolEntry};

// Screen widths in CSS pixels.
pub(super) const TINY_PHONE: u32 = 320;
pub(super) const SMALL_PHONE: u32 = 360;
pub(super) const PHONE: u32 = 390;
pub(super) const DESKTOP: u32 = 1280;

/// The accessibility roles of the elements that a user can operate.
const CONTROL_ROLES: [&str; 8] =
    ["button", "switch", "link", "textbox", "searchbox", "slider", "dialog", "DisclosureTriangle"];

/// The JavaScript expression for the topmost dialog, which is the only one that a user can reach.
pub(super) const TOP_DIALOG: &str = "[...document.querySelectorAll('dialog[open]')].at(-1)";

/// A position in the window, in CSS pixels.
#[derive(Clone, Copy)]
pub(super) struct Point {
    pub(super) x: f64,
    pub(super) y: f64,
}

/// A key on the keyboard.
pub(super) struct Key {
    name: &'static str,
    /// The Windows virtual key code, which the DevTools protocol uses on every platform.
    code: u32,
    /// The text that the key types, if any.
    text: &'static str,
}

impl Key {
    pub(super) const TAB: Key = Key { name: "Tab", code: 9, text: "" };
    pub(super) const ENTER: Key = Key { name: "Enter", code: 13, text: "\r" };
    pub(super) const ESCAPE: Key = Key { name: "Escape", code: 27, text: "" };
    pub(super) const SPACE: Key = Key { name: " ", code: 32, text: " " };
}

/// A control, as a screen reader announces it.
#[derive(Debug)]
pub(super) struct Control {
    pub(super) role: String,
    pub(super) name: String,
}

/// Returns the JavaScript expression for the first element that matches a CSS selector.
pub(super) fn element(selector: &str) -> String {
    format!("document.querySelector({selector:?})")
}

/// Returns the JavaScript expression for an array of all elements that match a CSS selector.
pub(super) fn elements(selector: &str) -> String {
    format!("[...document.querySelectorAll({selector:?})]")
}

/// Returns the JavaScript expression for the visible button with this text that a user can reach.
pub(super) fn button(text: &str) -> String {
    format!(
        "[...({TOP_DIALOG} ?? document).querySelectorAll('button')]
            .find(button => button.offsetWidth && button.innerText.trim() === {text:?})"
    )
}

/// A tab in a private window, which shares no cookies, storage or cache with other tests.
pub(super) struct Browser {
    /// The locked `Option<Chromium>` of the pool. It is `Some` until the tab is dropped.
    chromium: PoolEntry,
    /// The DevTools id of the window.
    context: Value,
    /// The DevTools id of the connection to the tab.
    session: Option<String>,
    /// Uncaught exceptions, and violations of the content security policy. `call` collects them,
    /// and `assert_no_errors` checks them.
    errors: Vec<String>,
}

/// The DevTools protocol.
impl Browser {
    /// Opens an empty tab.
    pub(super) fn start() -> Browser {
        let chromium = Chromium::acquire();
        let mut browser =
            Browser { chromium, context: Value::Null, session: None, errors: Vec::new() };

        let window = browser.call("Target.createBrowserContext", json!({}));
        browser.context = window["browserContextId"].clone();
        let params = json!({"url": "about:blank", "browserContextId": browser.context});
        let tab = browser.call("Target.createTarget", params);
        let params = json!({"targetId": tab["targetId"], "flatten": true});
        let attached = browser.call("Target.attachToTarget", params);
        browser.session = attached["sessionId"].as_str().map(str::to_owned);

        for method in ["Page.enable", "Runtime.enable", "Log.enable", "Accessibility.enable"] {
            browser.call(method, json!({}));
        }
        browser
    }

    /// Calls a method of the DevTools protocol, and returns its result.
    pub(super) fn call(&mut self, method: &str, params: Value) -> Value {
        let chromium = self.chromium.as_mut().unwrap();
        let id = chromium.send(self.session.as_deref(), method, params);
        loop {
            let mut message = chromium.receive();
            if message["id"] == id {
                assert_eq!(message["error"], Value::Null, "{method}");
                return message["result"].take();
            }

            // The tab of an earlier test may still send events.
            let is_from_this_tab = message["sessionId"].as_str() == self.session.as_deref();
            if is_from_this_tab && is_error_event(&message) {
                self.errors.push(message["params"].to_string());
            }
        }
    }

    /// Evaluates JavaScript in the page, and returns the result. A promise is awaited.
    #[track_caller]
    pub(super) fn eval(&mut self, script: &str) -> Value {
        let params = json!({"expression": script, "awaitPromise": true, "returnByValue": true});
        let response = self.call("Runtime.evaluate", params);
        assert_eq!(response["exceptionDetails"], Value::Null, "{script}");
        response["result"]["value"].clone()
    }
}

/// Actions.
impl Browser {
    /// Opens a section of the server's web UI: `home`, `boards`, `services` or `keys`. With an empty
    /// name, the web UI chooses the section.
    pub(super) fn open(&mut self, server: &Server, section: &str) {
        self.open_url(&format!("http://{}/#{section}", server.address()));
    }

    pub(super) fn open_url(&mut self, url: &str) {
        self.call("Page.navigate", json!({"url": url}));
        self.wait_until(
            "document.readyState === 'complete' && location.protocol.startsWith('http')",
        );
    }

    /// Switches to another section without loading the page again, and does not wait for it.
    pub(super) fn go_to(&mut self, section: &str) {
        self.eval(&format!("location.hash = '{section}'"));
    }

    /// Emulates a screen of this width. A narrow screen is a mobile device.
    pub(super) fn set_width(&mut self, width: u32) {
        // 844 pixels is the height of a typical phone.
        self.set_size(width, 844);
    }

    /// Emulates a screen of this size. Below a width of 600 pixels, it is a mobile device.
    pub(super) fn set_size(&mut self, width: u32, height: u32) {
        let params = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600});
        self.call("Emulation.setDeviceMetricsOverride", params);
    }

    /// Sets the system's color scheme to `light` or `dark`.
    pub(super) fn set_color_scheme(&mut self, scheme: &str) {
        let feature = json!({"name": "prefers-color-scheme", "value": scheme});
        self.call("Emulation.setEmulatedMedia", json!({"features": [feature]}));
    }

    /// Waits for an enabled element, and clicks it.
    #[track_caller]
    pub(super) fn click(&mut self, selector: &str) {
        self.click_element(&element(selector));
    }

    /// Like [`Browser::click`], for the result of [`button`].
    #[track_caller]
    pub(super) fn click_button(&mut self, text: &str) {
        self.click_element(&button(text));
    }

    #[track_caller]
    fn click_element(&mut self, target: &str) {
        // `click()` returns nothing, so the comma operator supplies `true`. While the element is
        // missing, the expression throws and is tried again.
        self.wait_until(&format!("!{target}.disabled && ({target}.click(), true)"));
    }

    /// Waits for the element that a JavaScript expression returns, scrolls to it, and returns its
    /// center.
    #[track_caller]
    pub(super) fn center_of(&mut self, target: &str) -> Point {
        self.wait_until(&format!("{target}.offsetWidth && !{target}.disabled"));
        let center = self.eval(&format!(
            "{{
                {target}.scrollIntoView({{ block: 'nearest' }});
                const {{ x, y, width, height }} = {target}.getBoundingClientRect();
                [x + width / 2, y + height / 2]
            }}"
        ));
        Point { x: center[0].as_f64().unwrap(), y: center[1].as_f64().unwrap() }
    }

    /// Sends `mousePressed`, `mouseMoved` or `mouseReleased` for the left button.
    pub(super) fn mouse(&mut self, kind: &str, at: Point) {
        self.mouse_at_time(kind, at, Value::Null);
    }

    fn mouse_at_time(&mut self, kind: &str, Point { x, y }: Point, time_s: Value) {
        let mut event = json!({"type": kind, "x": x, "y": y, "button": "left", "clickCount": 1});
        if !time_s.is_null() {
            event["timestamp"] = time_s;
        }
        self.call("Input.dispatchMouseEvent", event);
    }

    /// Clicks with the mouse. Unlike [`Browser::click`], this hits whatever is on top.
    pub(super) fn tap(&mut self, at: Point) {
        self.mouse("mousePressed", at);
        self.mouse("mouseReleased", at);
    }

    /// Taps twice, and waits for `condition` in between. However long that takes, the taps' time
    /// stamps are those of a double tap. `second` is an element of the top dialog, which is moved
    /// below the second tap.
    #[track_caller]
    pub(super) fn double_tap(&mut self, first: Point, condition: &str, second: Option<&str>) {
        let now_s = self.eval("Date.now() / 1000").as_f64().unwrap();
        self.mouse_at_time("mousePressed", first, json!(now_s));
        self.mouse_at_time("mouseReleased", first, json!(now_s));
        self.wait_until(condition);

        if let Some(target) = second {
            let Point { x, y } = self.center_of(target);
            let shift = format!("{}px {}px", first.x - x, first.y - y);
            self.eval(&format!("{TOP_DIALOG}.style.translate = {shift:?}"));
        }
        self.mouse_at_time("mousePressed", first, json!(now_s + 0.2));
        self.mouse_at_time("mouseReleased", first, json!(now_s + 0.2));
    }

    /// Replaces the text of a field, as typing does.
    #[track_caller]
    pub(super) fn type_text(&mut self, selector: &str, text: &str) {
        let field = element(selector);
        self.wait_until(&format!("!{field}.readOnly"));
        self.eval(&format!("{field}.focus(); {field}.select()"));
        self.call("Input.insertText", json!({"text": text}));
    }

    /// A headless browser never hides a tab, so this only tells the page that it has.
    pub(super) fn set_hidden(&mut self, is_hidden: bool) {
        self.eval(&format!(
            "Object.defineProperty(document, 'hidden', {{ value: {is_hidden}, configurable: true }});
            document.dispatchEvent(new Event('visibilitychange'))"
        ));
    }

    /// Records the bodies of the page's requests to `path` in `window.sent`. With `holds_first`,
    /// the first request stays in the network until `window.release()` is called.
    pub(super) fn intercept(&mut self, path: &str, holds_first: bool) {
        self.eval(&format!(
            "{{
                const send = fetch;
                const released = new Promise(resolve => window.release = resolve);
                window.sent = [];
                window.responseCount = 0;
                window.fetch = async (url, options) => {{
                    if (!url.startsWith({path:?})) return send(url, options);
                    if (sent.push(options.body) === 1 && {holds_first}) await released;
                    return send(url, options).finally(() => responseCount++);
                }};
            }}"
        ));
    }

    #[track_caller]
    pub(super) fn focus(&mut self, selector: &str) {
        self.eval(&format!("{}.focus()", element(selector)));
    }

    pub(super) fn press(&mut self, key: Key) {
        let mut event =
            json!({"key": key.name, "code": key.name, "windowsVirtualKeyCode": key.code});
        event["type"] = json!("keyUp");
        let key_up = event.clone();

        event["type"] = json!("keyDown");
        if !key.text.is_empty() {
            event["text"] = json!(key.text);
        }
        self.call("Input.dispatchKeyEvent", event);
        self.call("Input.dispatchKeyEvent", key_up);
    }
}

/// Waiting and inspecting.
impl Browser {
    /// Waits until a JavaScript expression is truthy. Until then it may throw, for example because
    /// an element does not exist yet.
    #[track_caller]
    pub(super) fn wait_until(&mut self, condition: &str) {
        self.wait_within(wait::TIMEOUT, condition);
    }

    #[track_caller]
    pub(super) fn wait_within(&mut self, timeout: Duration, condition: &str) {
        let script = format!("try {{ Boolean({condition}) }} catch (error) {{ String(error) }}");
        wait::until_ok(timeout, || {
            let result = self.eval(&script);
            if result == true {
                return Ok(());
            }
            let page = self.eval("document.body?.innerText");
            let visibility = self.eval("document.visibilityState");
            let errors = &self.errors;
            Err(format!("{condition} is {result}. The {visibility} page shows: {page} {errors:?}"))
        });
    }

    #[track_caller]
    pub(super) fn wait_for(&mut self, selector: &str) {
        self.wait_until(&element(selector));
    }

    #[track_caller]
    pub(super) fn wait_for_count(&mut self, selector: &str, count: usize) {
        self.wait_until(&format!("{}.length === {count}", elements(selector)));
    }

    /// Waits until the text of an element contains `part`, and returns the whole text.
    #[track_caller]
    pub(super) fn wait_for_text(&mut self, selector: &str, part: &str) -> String {
        wait::until_ok(wait::TIMEOUT, || {
            let text = self.eval(&format!("{}?.innerText", element(selector)));
            match text.as_str() {
                Some(text) if !text.is_empty() && text.contains(part) => Ok(text.to_owned()),
                _ => Err(format!("{selector} has the text {text}, without {part:?}")),
            }
        })
    }

    /// Waits until an element has any text, and returns it.
    #[track_caller]
    pub(super) fn text(&mut self, selector: &str) -> String {
        self.wait_for_text(selector, "")
    }

    pub(super) fn count(&mut self, selector: &str) -> u64 {
        self.eval(&format!("{}.length", elements(selector))).as_u64().unwrap()
    }

    pub(super) fn has_focus(&mut self, selector: &str) -> bool {
        self.eval(&format!("document.activeElement === {}", element(selector))) == true
    }

    /// Returns the controls in the accessibility tree.
    pub(super) fn controls(&mut self) -> Vec<Control> {
        let tree = self.call("Accessibility.getFullAXTree", json!({}));
        let mut controls = Vec::new();
        for node in tree["nodes"].as_array().unwrap() {
            let role = node["role"]["value"].as_str().unwrap_or_default();
            let name = node["name"]["value"].as_str().unwrap_or_default();
            if node["ignored"] != true && CONTROL_ROLES.contains(&role) {
                controls.push(Control { role: role.to_owned(), name: name.trim().to_owned() });
            }
        }
        controls
    }

    #[track_caller]
    pub(super) fn assert_no_errors(&self) {
        assert!(self.errors.is_empty(), "the page has caused errors: {:#?}", self.errors);
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Chromium may be the cause of the failure, so the next test starts a new process.
            *self.chromium = None;
        } else {
            // Without a session, the call goes to the browser itself instead of the tab.
            self.session = None;
            self.call("Target.disposeBrowserContext", json!({"browserContextId": self.context}));
        }
    }
}

/// Failed requests do not count, because tests cause them on purpose.
fn is_error_event(message: &Value) -> bool {
    match message["method"].as_str() {
        Some("Runtime.exceptionThrown") => true,
        Some("Log.entryAdded") => message["params"]["entry"]["source"] != "network",
        _ => false,
    }
}
