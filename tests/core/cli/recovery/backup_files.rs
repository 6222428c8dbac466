//! Which backups a rotation deletes, which files count as backups, and who can read restored files.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use test_support::assert_contains;

use super::{restore_backup, save_backup_with_flags, start_board, stop_and_erase_data};

#[test]
fn rotation_deletes_only_backups_that_the_new_backup_supersedes() {
    let hall = start_board("hall");
    let dir = hall.path("backups");
    fs::create_dir(&dir).unwrap();
    let back_up = || {
        let report = hall.cli().json(format!("backup --full --keep 1 {}", dir.display()));
        report["file"].as_str().unwrap().to_owned()
    };
    let exists = |file: &str| Path::new(file).exists();
    hall.cli().ok("put k precious");
    let of_lost_cluster = back_up();

    stop_and_erase_data(&hall);
    hall.systemctl("restart");
    hall.wait_until_ready();
    let first_empty = back_up();
    let second_empty = back_up();
    assert!(exists(&of_lost_cluster) && !exists(&first_empty));
    assert_contains(&hall.cli().fails(format!("restore {}", dir.display())), &of_lost_cluster);

    restore_backup(&hall, &of_lost_cluster);
    back_up();
    assert!(!exists(&of_lost_cluster) && exists(&second_empty));
}

#[test]
fn every_command_names_a_wrong_file() {
    let hall = start_board("hall");
    let file = hall.path("wrong").display().to_string();
    let export = hall.cli().ok("export");
    let json_export = hall.cli().ok("export -w json");
    let database = fs::read(hall.path("data/db/data.mdb")).unwrap();
    let tar = [&[0; 257][..], b"ustar\0"].concat();

    for (content, name) in [
        (&b""[..], "is empty"),
        (b"hello\n", "a text file"),
        (export.as_bytes(), "solder import"),
        (json_export.as_bytes(), "solder import"),
        (&database[..], "the database of a data directory"),
        (&tar[..], "a tar archive"),
        (b"PK\x03\x04", "a zip archive"),
        (b"\xfd7zXZ\0", "compressed with xz"),
        (b"\x28\xb5\x2f\xfd", "compressed with zstd"),
    ] {
        fs::write(&file, content).unwrap();
        assert_contains(&hall.cli().fails(["restore", &file]), name);
    }

    fs::write(&file, b"\x1f\x8b\x08\0").unwrap();
    for command in
        ["join --from-backup", "snapshot status", "snapshot restore", "export --backup", "import"]
    {
        let output = hall.cli().run(format!("{command} {file}"));
        assert!(!output.is_success(), "{output:?}");
        assert_contains(&output.stderr, "compressed with gzip");
    }
}

/// `solder render` would create a private file from a template in `/etc/solder/render`.
#[test]
fn a_public_rendered_file_stays_public() {
    let hall = start_board("hall");
    let output = hall.path("app.conf");
    fs::create_dir(hall.path("render")).unwrap();
    hall.write("render/app", "app.j2 ../app.conf");
    hall.write("app.conf", "port 80");
    fs::set_permissions(&output, Permissions::from_mode(0o644)).unwrap();
    let backup = save_backup_with_flags(&hall, "backup", "--full");

    fs::remove_file(&output).unwrap();
    restore_backup(&hall, &backup);

    assert_eq!(fs::metadata(&output).unwrap().permissions().mode() & 0o777, 0o644);
}

#[test]
fn the_prefix_of_an_environment_file_is_not_a_file_to_save() {
    let hall = start_board("hall");
    let unrelated = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::create_dir(hall.path("render")).unwrap();
    hall.write("render/app", &format!("--env {} ../app.env", unrelated.display()));
    let backup = save_backup_with_flags(&hall, "backup", "--full");

    fs::remove_file(&unrelated).unwrap();
    restore_backup(&hall, &backup);

    assert!(!unrelated.exists());
}

#[test]
fn a_rendered_file_and_its_directory_stay_private() {
    let hall = start_board("hall");
    let mode = |name| fs::metadata(hall.path(name)).unwrap().permissions().mode() & 0o777;
    let set_mode =
        |name, mode| fs::set_permissions(hall.path(name), Permissions::from_mode(mode)).unwrap();
    fs::create_dir(hall.path("render")).unwrap();
    fs::create_dir(hall.path("app")).unwrap();
    hall.write("render/app", "app.j2 ../link");
    hall.write("app/secret", "sesame");
    symlink("app/secret", hall.path("link")).unwrap();
    set_mode("app", 0o750);
    set_mode("app/secret", 0o600);
    let backup = save_backup_with_flags(&hall, "backup", "--full");

    // A new SD card lacks the file.
    fs::remove_dir_all(hall.path("app")).unwrap();
    fs::remove_file(hall.path("link")).unwrap();
    restore_backup(&hall, &backup);
    assert_eq!([mode("app"), mode("link")], [0o750, 0o600]);
    assert_eq!(hall.read("app/secret"), "");

    // A package has installed its default.
    hall.write("app/secret", "default");
    set_mode("app", 0o755);
    set_mode("app/secret", 0o644);
    restore_backup(&hall, &backup);
    assert_eq!([mode("app"), mode("link")], [0o750, 0o600]);
    assert_eq!(hall.read("app/secret"), "default");
}
