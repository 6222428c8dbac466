//! Recognizes files by their first bytes, so that a wrong file is not reported as a damaged backup.

use super::{envelope, format};

/// What a file is. The message continues "FILE is", and says what to do with the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileKind {
    /// A snapshot or a full backup, which may be truncated or damaged.
    #[error("a backup")]
    Backup,
    /// A snapshot or database of etcd.
    #[error("an etcd snapshot")]
    Etcd,
    #[error("compressed with {0}. Decompress it first with `{0} -d`")]
    Compressed(&'static str),
    #[error("a {format} archive. Extract it first with `{command}`")]
    Archive { format: &'static str, command: &'static str },
    #[error("encrypted with {0}. Decrypt it first")]
    Encrypted(&'static str),
    #[error("an export of keys, not a backup. Apply it with `solder import`")]
    Export,
    #[error("a key or certificate file, not a backup. Pass the backup that it was saved with")]
    Pem,
    #[error(
        "the database of a data directory, not a backup. Create a backup from that directory with \
         `solder snapshot save --data-dir DIR FILE`"
    )]
    Database,
    #[error("a disk image, not a backup. Mount it, and use a backup from it")]
    DiskImage,
    #[error("a text file, not a backup. Use a file from `solder backup`")]
    Text,
    #[error("empty. Copy it again, or use another backup")]
    Empty,
}

const BBOLT_MAGIC: &[u8] = &0xed0c_daed_u32.to_le_bytes();
const LMDB_MAGIC: &[u8] = &0xbeef_c0de_u32.to_le_bytes();

/// The offset and the bytes of each magic number. The first match counts.
const SIGNATURES: &[(usize, &[u8], FileKind)] = &[
    (0, format::MAGIC, FileKind::Backup),
    (0, envelope::MAGIC, FileKind::Backup),
    (16, BBOLT_MAGIC, FileKind::Etcd),
    (257, b"ustar\0", TAR),
    (257, b"ustar  \0", TAR),
    (0, b"\x1f\x8b", FileKind::Compressed("gzip")),
    (0, b"\xfd7zXZ\0", FileKind::Compressed("xz")),
    (0, b"\x28\xb5\x2f\xfd", FileKind::Compressed("zstd")),
    (0, b"BZh", FileKind::Compressed("bzip2")),
    (0, b"\x04\x22\x4d\x18", FileKind::Compressed("lz4")),
    (0, b"PK\x03\x04", FileKind::Archive { format: "zip", command: "unzip" }),
    (0, b"7z\xbc\xaf\x27\x1c", FileKind::Archive { format: "7z", command: "7z x" }),
    (0, b"age-encryption.org/", FileKind::Encrypted("age")),
    (0, b"-----BEGIN AGE", FileKind::Encrypted("age")),
    (0, b"-----BEGIN PGP MESSAGE", FileKind::Encrypted("gpg")),
    (0, b"\x8c\x0d\x04", FileKind::Encrypted("gpg")),
    (0, b"Salted__", FileKind::Encrypted("openssl")),
    // The page header is shorter on a 32-bit board.
    (12, LMDB_MAGIC, FileKind::Database),
    (16, LMDB_MAGIC, FileKind::Database),
    (510, b"\x55\xaa", FileKind::DiskImage),
];

const TAR: FileKind = FileKind::Archive { format: "tar", command: "tar -xf" };

impl FileKind {
    /// Identifies the file that begins with `start`. `None` may be a backup with a damaged header.
    pub fn of(start: &[u8]) -> Option<FileKind> {
        if start.is_empty() {
            return Some(FileKind::Empty);
        }
        if format::MAGIC.starts_with(start) || envelope::MAGIC.starts_with(start) {
            return Some(FileKind::Backup);
        }

        for &(offset, magic, kind) in SIGNATURES {
            if start.get(offset..).is_some_and(|rest| rest.starts_with(magic)) {
                return Some(kind);
            }
        }

        let is_binary = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
        if start.iter().any(is_binary) {
            return None;
        }
        Some(FileKind::of_text(&String::from_utf8_lossy(start)))
    }

    fn of_text(text: &str) -> FileKind {
        // An export is TOML or JSON.
        let has_field = |name: &str| {
            text.contains(&format!("{name} = ")) || text.contains(&format!("\"{name}\":"))
        };

        if has_field("format") && has_field("prefix") {
            FileKind::Export
        } else if text.contains("-----BEGIN ") {
            FileKind::Pem
        } else {
            FileKind::Text
        }
    }
}
