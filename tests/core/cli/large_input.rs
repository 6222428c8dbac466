//! Commands reject a file that is far too large, instead of reading all of it.

use tempfile::NamedTempFile;
use test_support::Server;

#[test]
#[ignore = "slow"]
fn rejects_oversized_files() {
    let server = Server::new().started();
    let file = NamedTempFile::new().unwrap();
    file.as_file().set_len(90 << 20).unwrap();

    for command in
        ["import", "check-config --config-file", "check-config --board", "serve --config-file"]
    {
        let output = server.cli().run(format!("{command} {}", file.path().display()));
        assert!(
            !output.is_success() && output.stderr.contains("is too large"),
            "{command}: {output:?}"
        );
    }
}
