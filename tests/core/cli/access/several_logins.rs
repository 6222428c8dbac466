//! A user has one login for each cluster and token name. Commands use the selected login.
//!
//! A login connects to the board's published address, which is not on loopback. So a test either
//! overrides the endpoint, or has its own network.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;
use test_support::fault::Network;
use test_support::files::permissions;
use test_support::{Cli, Server, assert_contains};

use super::{create_guest_token, secret_of};

struct Laptop {
    home: TempDir,
    cli: Cli,
}

impl Laptop {
    fn new() -> Laptop {
        let home = TempDir::new().unwrap();
        Laptop { cli: Cli::new().env("HOME", home.path()), home }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(".config/solder").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// The token names, the most recently selected first.
    fn logins(&self) -> Vec<String> {
        let list = self.cli.json("login --list");
        let logins = list["logins"].as_array().unwrap();
        logins.iter().map(|login| login["name"].as_str().unwrap().to_owned()).collect()
    }
}

/// Returns the URL of a read-only token. The server must already serve HTTPS.
fn create_reader(server: &Server, name: &str) -> String {
    let url = server.cli().ok(["access", "new", name, "--read-only"]);
    let (_, path) = url.trim().split_once("/access/").unwrap();
    format!("https://{}/access/{path}", server.address())
}

#[test]
fn logout_returns_to_the_previous_login() {
    let server = Server::new().started();
    let guest = create_guest_token(&server);
    let reader = create_reader(&server, "reader");
    let laptop = Laptop::new();
    let cli = laptop.cli.clone().endpoint(format!("https://{}", server.address()));

    assert_eq!(cli.json(["login", &guest])["changed"], true);
    assert_eq!(cli.json(["login", &guest])["changed"], false);
    // Older versions save only `login.toml` and `ca.crt`.
    fs::remove_file(laptop.path("logins.toml")).unwrap();

    cli.ok(["login", &reader]);
    assert_eq!(permissions(&laptop.path("logins.toml")), 0o600);
    assert_eq!(cli.error_code("put a 1"), "permission-denied");
    cli.ok("put a 1 --login Guest");
    assert_eq!(cli.error_code("put a 1 --login typo"), "not-found");

    cli.ok("logout");
    cli.ok("put a 2");
    assert_contains(&laptop.read("login.toml"), secret_of(&guest));
    assert_contains(&laptop.read("ca.crt"), "CERTIFICATE");
    assert!(!laptop.read("logins.toml").contains(secret_of(&reader)));

    assert_eq!(cli.json("logout reader")["changed"], false);
    assert_eq!(cli.json("logout guest")["changed"], true);
    assert_eq!(fs::read_dir(laptop.path("")).unwrap().count(), 0);
}

#[test]
#[ignore = "needs root"]
fn keeps_one_login_for_each_cluster_and_name() {
    let _network = Network::create(0);
    let home = Server::new().started();
    let cabin = Server::new().started();
    home.cli().ok("put site home");
    let laptop = Laptop::new();
    let cli = &laptop.cli;

    cli.ok(["login", &create_guest_token(&home)]);
    let home_ca = laptop.read("ca.crt");
    cli.ok(["login", &create_guest_token(&cabin)]);
    cabin.cli().ok("access revoke guest");
    cli.ok(["login", &create_guest_token(&cabin)]);

    assert_eq!(laptop.logins(), ["guest", "guest"]);
    assert_eq!(cli.ok("get site"), "");
    assert_eq!(cli.error_code("logout guest"), "usage");

    let select_home = format!("login --use guest@{}", home.address());
    assert_eq!(cli.json(&select_home)["changed"], true);
    assert_eq!(cli.json(&select_home)["changed"], false);
    assert_eq!(cli.ok("get site"), "site\nhome\n");
    assert_eq!(laptop.read("ca.crt"), home_ca);
}

#[test]
fn concurrent_logins_and_a_damaged_file_lose_nothing() {
    let server = Server::new().started();
    let laptop = Laptop::new();
    laptop.cli.ok(["login", &create_guest_token(&server)]);
    fs::write(laptop.path("login.toml"), "boards = [").unwrap();
    assert_contains(&laptop.cli.fails("get a"), "login.toml");

    let urls = ["a", "b", "c"].map(|name| create_reader(&server, name));
    for command in urls.map(|url| laptop.cli.spawn(["login", &url])) {
        assert!(command.wait().is_success());
    }

    let mut names = laptop.logins();
    names.sort();
    assert_eq!(names, ["a", "b", "c", "guest"]);
}

#[test]
fn a_name_instead_of_a_url_suggests_selecting_a_login() {
    let laptop = Laptop::new();

    assert_contains(&laptop.cli.fails("login guest"), "solder login --use NAME");
    assert!(!laptop.cli.fails("login https://127.0.0.1/access/guest").contains("--use"));
}
