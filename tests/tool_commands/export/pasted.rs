//! `solder import` accepts a file that was copied from a web page or a chat program.

use test_support::{Server, assert_contains};

use super::{NO_CHANGES, export_file, run_import};

#[test]
fn fences_comments_and_special_spaces_are_ignored_except_in_values() {
    let server = Server::new().started();
    let cli = server.cli();
    cli.ok(["put", "a#", "```\n# it's\u{a0}\"quoted\""]);
    cli.ok(["put", "b", "\"http://hall/*\u{a0}*/\\"]);

    for format in ["simple", "json"] {
        let file = cli.ok(["export", "-w", format]);
        for pasted in [
            format!("```{format}\n{file}```\n"),
            format!("# Ann's keys\n// from hall\n/* two\nlines */\n{file}"),
            format!("\u{a0}{}", file.replace(" = ", "\u{a0}=\u{202f}").replace("\":", "\":\u{a0}")),
        ] {
            run_import(&cli, pasted).assert_changes(NO_CHANGES);
        }
    }

    let invalid = export_file("", &[("a", "1")]).replace("\"1\"", "one");
    let result = run_import(&cli, format!("```toml\n{invalid}```"));
    assert_contains(result.assert_error("invalid-input"), "line 5");
}
