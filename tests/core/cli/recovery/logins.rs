//! A laptop's login trusts the boards' HTTPS keys. A restored board has a new key, which the key in
//! its backup has signed.

use test_support::fault::Network;
use test_support::{Cli, Service, assert_contains, wait};

use super::{
    restart_with_new_sd_card, restore_backup_with_flags, save_backup_with_flags, start_board,
};

/// Runs commands until the laptop trusts other keys than `old`, and returns those keys.
fn wait_for_new_keys(board: &Service, laptop: &Cli, old: &str) -> String {
    let keys = || {
        let login = board.read("laptop/solder/login.toml");
        login.split_once("keys = ").unwrap_or_default().1.to_owned()
    };
    wait::until("the laptop has learned the board's key", || {
        laptop.run("get k").is_success() && keys() != old
    });
    keys()
}

fn restore_on_new_card(board: &Service, backup: &str) {
    restart_with_new_sd_card(board);
    restore_backup_with_flags(board, backup, "--accesses=all");
}

#[test]
#[ignore = "needs root"]
fn a_login_follows_restores_and_then_rejects_the_old_key() {
    // A login connects to the board's published address, which is not on loopback.
    let _network = Network::create(0);
    let board = start_board("kitchen");
    let create_token = format!("access new laptop --ca-file {}", board.path("ca.crt").display());
    let url = board.cli().ok(&create_token);
    let (_, path) = url.trim().split_once("/access/").unwrap();
    let laptop = Cli::new().env("XDG_CONFIG_HOME", board.path("laptop"));
    laptop.ok(["login", &format!("https://{}/access/{path}", board.address())]);
    let first_keys = wait_for_new_keys(&board, &laptop, "");

    // The laptop misses two restores.
    let first = save_backup_with_flags(&board, "first", "--with-authority");
    restore_on_new_card(&board, &first);
    let second = save_backup_with_flags(&board, "second", "--with-authority");
    restore_on_new_card(&board, &second);
    wait_for_new_keys(&board, &laptop, &first_keys);
    assert_eq!(board.cli().json(&create_token)["changed"], false, "the CA is the same");

    // Whoever has the first SD card or its backup no longer gets the secret.
    restore_on_new_card(&board, &first);
    // This command waits for HTTPS.
    board.cli().ok(&create_token);
    assert_contains(&laptop.fails("get k"), "solder login --forget-boards");

    laptop.ok("login --forget-boards");
    laptop.ok("get k");
}
