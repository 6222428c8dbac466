//! Tests the web UI's session cookies and its protection against other sites, without a browser.
//!
//! The web UI's endpoints are under `/page/`. The tests with cookies enable authentication, because
//! otherwise the server ignores cookies over plain HTTP.
//!
//! A browser logs in with a password, or with the one-time code of an *access token*, which is a
//! named credential for one phone or program. `enable_auth` adds the user `root` with the password
//! `r`. `WebUiClient::open` fetches a token against cross-site request forgery (CSRF) and sends it
//! with each request, while `without_headers` sends neither that token nor a cookie.

use serde_json::{Value, json};
use test_support::{Server, assert_contains, wait};

use super::client::WebUiClient;
use super::fixtures::{enable_auth, login_code};

/// The endpoints that renew a session cookie: the event stream, and the request for the codes with
/// which a browser fails over to another board.
const RENEWING_PATHS: [&str; 2] = ["/page/events", "/page/onward"];

/// Starts a server that hashes passwords quickly.
fn start_server() -> Server {
    Server::new().args("--bcrypt-cost=4").started()
}

pub(super) struct Session {
    /// The `Set-Cookie` header of the login response.
    set_cookie: String,
    /// `NAME=VALUE`, as a browser sends it back.
    cookie: String,
    pub(super) client: WebUiClient,
}

pub(super) fn log_in(server: &Server, credentials: &Value) -> Session {
    let response = WebUiClient::without_headers(server).post("/page/login", credentials);
    let set_cookie = response.header("set-cookie").unwrap_or_else(|| panic!("{}", response.text()));
    let cookie = set_cookie.split(';').next().unwrap();

    let client =
        WebUiClient::without_headers(server).with_header("Cookie", cookie).with_csrf_token();
    Session { set_cookie: set_cookie.to_owned(), cookie: cookie.to_owned(), client }
}

fn log_in_as_root(server: &Server) -> Session {
    log_in(server, &json!({"user": "root", "password": "r"}))
}

#[test]
fn cors_flag_does_not_open_the_web_ui_to_other_sites() {
    let server = Server::new().args(["--cors=*"]).started();
    let with_header = |name, value| WebUiClient::without_headers(&server).with_header(name, value);

    // `--cors=*` opens the API to other sites, but never `/page/`. A browser marks a request from
    // another site with `Origin` or with `Sec-Fetch-Site`.
    let other_origin = with_header("Origin", "http://app.example");
    assert_eq!(other_origin.get("/version").status, 200);
    assert_eq!(other_origin.get("/page/board").status, 403);

    assert_eq!(with_header("Sec-Fetch-Site", "cross-site").get("/page/board").status, 403);
    assert_eq!(with_header("Sec-Fetch-Site", "same-origin").get("/page/board").status, 200);
}

#[test]
fn api_calls_from_the_web_ui_need_the_csrf_token() {
    let server = Server::new().started();
    // This writes a=1, in base64. An empty store has revision 1, so the write gets revision 2.
    let put = json!({"key": "YQ==", "value": "MQ=="});

    let with_token = WebUiClient::open(&server);
    assert_eq!(with_token.post_json("/page/v3/kv/put", &put)["header"]["revision"], "2");
    assert_eq!(with_token.post("/page/v3/kv/nothing", &json!({})).status, 404);

    let without_token = WebUiClient::without_headers(&server);
    assert_eq!(without_token.post("/page/v3/kv/put", &put).status, 403);
}

#[test]
fn password_login_sets_a_cookie_that_works_only_for_the_web_ui() {
    let server = start_server();
    enable_auth(&server);

    let anonymous = WebUiClient::without_headers(&server);
    assert_eq!(anonymous.get("/page/keys").status, 401);

    let rejected = anonymous.post("/page/login", &json!({"user": "root", "password": "wrong"}));
    assert_ne!(rejected.status, 200);
    assert_eq!(rejected.header("set-cookie"), None);

    let session = log_in_as_root(&server);
    assert_contains(&session.set_cookie, "HttpOnly; SameSite=Strict");
    assert_contains(&session.set_cookie, "Path=/page/");
    assert_eq!(session.client.get_json("/page/keys")["entries"], json!([]));

    let api_client = WebUiClient::without_headers(&server).with_header("Cookie", &session.cookie);
    // Outside `/page/`, the server ignores the cookie even if a client sends it.
    assert_eq!(api_client.get("/kv/a").status, 401);
}

#[test]
fn cookie_is_renewed_while_it_is_in_use() {
    let server = start_server();
    // A browser that has not logged in gets no cookie.
    assert_eq!(WebUiClient::open(&server).get_set_cookie("/page/events"), None);
    enable_auth(&server);

    // Browsers keep a cookie for at most 400 days.
    let session = log_in_as_root(&server);
    assert_contains(&session.set_cookie, &format!("Max-Age={};", 400 * 86_400));

    for path in RENEWING_PATHS {
        assert_eq!(
            session.client.get_set_cookie(path).as_ref(),
            Some(&session.set_cookie),
            "{path}"
        );
    }
}

/// Returns the remaining lifetime of the only access token. The API calls the tokens `accesses`.
fn token_ttl_s(root: &WebUiClient) -> u64 {
    let list = root.post_json("/page/v3/cluster/access/list", &json!({}));
    list["accesses"][0]["TTL"].as_str().unwrap().parse().unwrap()
}

#[test]
#[ignore = "slow"]
fn renewing_a_cookie_does_not_extend_its_access_token() {
    const TTL_S: u64 = 3600;

    let server = start_server();
    enable_auth(&server);
    let root = log_in_as_root(&server).client;
    let token = root.post_json("/page/v3/cluster/access", &json!({"name": "guest", "TTL": TTL_S}));
    let guest = log_in(&server, &json!({"code": login_code(&token)}));

    // Let the token age, so that an extension would be visible in spite of rounding.
    wait::until("the token has aged", || token_ttl_s(&root) <= TTL_S - 3);
    let ttl_before_s = token_ttl_s(&root);

    for path in RENEWING_PATHS {
        assert_eq!(guest.client.get_set_cookie(path).as_ref(), Some(&guest.set_cookie), "{path}");
    }
    assert!(token_ttl_s(&root) <= ttl_before_s);

    // The cookie of a revoked token is not renewed.
    root.post_json("/page/v3/cluster/access/revoke", &json!({"name": "guest"}));
    assert_eq!(guest.client.get_set_cookie("/page/events"), None);
}
