//! `import --dry-run --show-values`.

use serde_json::json;
use test_support::Server;

use super::{export_file, run_import_with_flags, stored_value};

#[test]
fn a_dry_run_shows_values_only_on_request() {
    let server = Server::new().started();
    server.client().put(b"k/changed", b"\x1b[2J\n\xff").unwrap();
    server.client().put(b"k/pruned", b"old secret").unwrap();
    let file = export_file("k/", &[("k/changed", "new secret"), ("k/created", "")]);
    let cli = server.cli().stdin(&file);

    for format in ["simple", "json"] {
        let output = cli.ok(format!("import - --dry-run --prune -w {format}"));
        assert!(!output.contains("secret") && !output.contains("old"), "{output}");
    }

    let text = cli.ok("import - --dry-run --prune --show-values");
    for change in [
        "update \"k/changed\"\n  old: \"\\x1b[2J\\n\\xff\"\n  new: \"new secret\"\n",
        "create \"k/created\"\n  new: \"\"\n",
        "delete \"k/pruned\"\n  old: \"old secret\"\n",
    ] {
        assert!(text.contains(change), "{text}");
    }

    let report = run_import_with_flags(&server.cli(), &file, "--dry-run --show-values").report;
    let values = |index: usize| ["old", "new"].map(|name| report["changes"][index][name].clone());
    assert_eq!(values(0), [json!({ "base64": "G1sySgr/" }), json!("new secret")]);
    assert_eq!(values(1), [json!(null), json!("")]);

    assert!(!cli.run("import - --show-values").is_success());
    assert_eq!(stored_value(&server, "k/created"), None);
}

#[test]
fn a_long_value_is_cut_to_where_it_differs() {
    let server = Server::new().started();
    let padding = "€".repeat(1000);
    server.client().put(b"k/long", format!("{padding}port=80{padding}").as_bytes()).unwrap();
    let file = export_file("k/", &[("k/long", &format!("{padding}port=443{padding}"))]);

    let text = server.cli().stdin(file).ok("import - --dry-run --show-values");

    let lines: Vec<&str> = text.lines().collect();
    for (line, port, bytes) in [(lines[1], "€port=80€", 6007), (lines[2], "€port=443€", 6008)]
    {
        assert!(line.contains(": ...\"€") && line.contains(port), "{line}");
        assert!(line.ends_with(&format!("€\"... ({bytes} bytes)")), "{line}");
        assert!(line.len() < 300, "{line}");
    }
}
