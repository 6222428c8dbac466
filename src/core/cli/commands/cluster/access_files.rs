//! `access new --token-file --ca-file`: saves what a program needs to use the cluster.
//!
//! A token's secret is available only once. So the files are checked before the token is created,
//! a file with another secret is never replaced, and a token that cannot be saved is revoked.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{self, Path, PathBuf};

use clap::Args;
use rustix::process::geteuid;
use serde::Serialize;
use solder_auth::{AccessUrl, Credential};
use solder_base::input;
use solder_base::secret::Secret;
use solder_base::system::{check_links, if_exists, rename_durably};
use solder_base::tls::pem;
use solder_client::client::Client;
use solder_client::internal::ErrorKind;
use solder_client::rpc::{AccessNewResponse, AccessRevokeRequest, AuthenticateRequest};

use super::access_ca;
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Session};

const TOKEN_MODE: u32 = 0o600;

/// A certificate is public.
const CA_MODE: u32 = 0o644;

/// How much of an existing file is read. A token or a certificate is far smaller.
const READ_BYTES_MAX: u64 = 64 << 10;

#[derive(Args)]
pub(crate) struct FileArgs {
    /// Write the token to this file as NAME.SECRET, instead of printing it. Only the file's owner
    /// can read it. A file with other content is never replaced.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Write the certificate of the cluster's CA to this file.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

/// The result with `--token-file`. It leaves out the secret, because scripts log their output.
#[derive(Serialize)]
pub(super) struct FilesReport<'a> {
    name: &'a str,
    token_file: String,
    ca_file: Option<String>,
}

impl Report for FilesReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        self.write_files("is saved", output);
    }

    fn write_unchanged(&self, output: &mut Output, _: Format) {
        self.write_files("was already saved", output);
    }
}

impl FilesReport<'_> {
    fn write_files(&self, state: &str, output: &mut Output) {
        output.line(format_args!("access token {} {state} in {}", self.name, self.token_file));
        if let Some(file) = &self.ca_file {
            output.line(format_args!("the CA certificate {state} in {file}"));
        }
    }
}

/// The checked files for the token `name`.
pub(super) struct AccessFiles<'a> {
    session: &'a Session,
    name: &'a str,
    token: Option<OutputFile>,
    ca: Option<OutputFile>,
}

impl<'a> AccessFiles<'a> {
    /// Checks the files. Call this before creating the token.
    pub(super) async fn check(
        args: &FileArgs,
        name: &'a str,
        session: &'a Session,
    ) -> CliResult<AccessFiles<'a>> {
        let token = args.token_file.as_deref().map(OutputFile::open).transpose()?;
        let ca = args.ca_file.as_deref().map(OutputFile::open).transpose()?;

        if let Some(ca) = &ca {
            if token.as_ref().is_some_and(|token| token.path == ca.path) {
                return Err(CliError::usage("--token-file and --ca-file must be different files"));
            }
            // A single certificate may be this cluster's earlier CA.
            if !ca.text().is_empty() && !is_one_certificate(ca.text()) {
                return Err(ca.occupied("a single certificate"));
            }
        }

        if let Some(token) = &token
            && !token.text().is_empty()
        {
            if !token_exists(&session.client, name).await? {
                return Err(token.occupied(&format!("a valid token of this cluster for {name}")));
            }
            if !is_valid_token(&session.client, name, token.text()).await? {
                return Err(missing_secret(name, token));
            }
        }
        Ok(AccessFiles { session, name, token, ca })
    }

    /// Writes the files. `created` is `None` if the token already existed. Returns whether the
    /// command has changed anything.
    pub(super) async fn save(&self, created: Option<&AccessNewResponse>) -> CliResult<bool> {
        match (created, &self.token) {
            (Some(created), _) => self.save_new(&created.url).await.map(|()| true),
            (None, Some(file)) if file.text().is_empty() => Err(missing_secret(self.name, file)),
            (None, _) => self.save_ca(None).await,
        }
    }

    /// Returns `None` without `--token-file`.
    pub(super) fn report(&self) -> Option<FilesReport<'a>> {
        let path = |file: &OutputFile| file.path.display().to_string();
        let token_file = self.token.as_ref().map(path)?;
        Some(FilesReport { name: self.name, token_file, ca_file: self.ca.as_ref().map(path) })
    }

    /// Writes the files for a token that was just created, or else revokes the token.
    async fn save_new(&self, url: &str) -> CliResult {
        let url = AccessUrl::parse(url)?;
        let token = format!("{}\n", url.credential.to_token());
        let Err(error) = self.write_new(&token, &url).await else { return Ok(()) };

        let name = self.name;
        let request = AccessRevokeRequest { name: name.to_owned(), wires: false };
        if self.session.client.access_revoke(&request).await.is_err() {
            let fix = format!(
                "The new token is still valid. To start over, run `solder access revoke {name}`"
            );
            return Err(error.map_message(|problem| format!("{problem}\n{fix}")));
        }

        if let Some(file) = &self.token {
            file.undo(&token);
        }
        let fix = "The new token was revoked. Fix the problem, and run this command again";
        Err(error.map_message(|problem| format!("{problem}\n{fix}")))
    }

    /// The secret comes first, because a second run can add the certificate.
    async fn write_new(&self, token: &str, url: &AccessUrl) -> CliResult {
        if let Some(file) = &self.token {
            file.write(token, TOKEN_MODE)?;
        }
        self.save_ca(Some(url)).await?;
        Ok(())
    }

    async fn save_ca(&self, url: Option<&AccessUrl>) -> CliResult<bool> {
        let Some(file) = &self.ca else { return Ok(false) };
        let ca = access_ca::fetch(self.session, url).await.map_err(|error| {
            error.map_message(|reason| format!("cannot get the CA certificate: {reason}"))
        })?;

        let ca = pem("CERTIFICATE", &ca);
        if file.text().lines().eq(ca.lines()) {
            return Ok(false);
        }

        file.write(&ca, CA_MODE)?;
        if !file.text().is_empty() {
            errln!("Warning: replaced another certificate in {}", file.path.display());
        }
        Ok(true)
    }
}

async fn token_exists(client: &Client, name: &str) -> CliResult<bool> {
    Ok(client.access_tokens().await?.accesses.iter().any(|token| token.name == name))
}

/// Whether the cluster accepts `text` as the token `name`.
async fn is_valid_token(client: &Client, name: &str, text: &str) -> CliResult<bool> {
    let credential = Credential::from_header(text.as_bytes());
    let Some(Credential { name, secret }) = credential.filter(|found| found.name == name) else {
        return Ok(false);
    };

    match client.call(&AuthenticateRequest { name, password: secret.expose_hex() }).await {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind(), ErrorKind::Auth(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn is_one_certificate(text: &str) -> bool {
    text.starts_with("-----BEGIN CERTIFICATE-----") && text.matches("-----BEGIN").count() == 1
}

fn missing_secret(name: &str, file: &OutputFile) -> CliError {
    let move_file = if file.text().is_empty() { "" } else { ", move the file away" };
    CliError::other(format!(
        "access token {name} exists, but {} does not contain its secret, which Solder does not \
         store\n\
         To keep the token, copy its file back from the old SD card or a machine that uses it\n\
         To replace the token, run `solder access revoke {name}`{move_file}, and run this command \
         again. Every program that used the old token then needs the new file\n\
         On a board, keep token files in /etc/solder, so that a full backup includes them",
        file.path.display()
    ))
    .with_code(ErrorCode::AlreadyExists)
}

/// A file to write, and what it contained when the command started.
struct OutputFile {
    /// Absolute, and without symlinks.
    path: PathBuf,
    /// `None`: the file did not exist.
    old: Option<Secret>,
}

impl OutputFile {
    /// Reads the file. If it is missing or empty, also checks that it can be written.
    fn open(given: &Path) -> CliResult<OutputFile> {
        let unusable = |error| cannot_write(given, &error);
        let path = resolve(given).map_err(unusable)?;
        let file = OutputFile { old: read(&path).map_err(unusable)?, path };

        if file.text().is_empty() {
            file.stage("\n", TOKEN_MODE).map_err(unusable)?;
        }
        Ok(file)
    }

    /// The old content, without what an editor may have added around it.
    fn text(&self) -> &str {
        self.old.as_ref().map_or("", |text| input::unquote(text.expose()))
    }

    fn occupied(&self, expected: &str) -> CliError {
        CliError::other(format!(
            "{} already exists, and is not {expected}\nChoose another file, or delete this file if \
             nothing needs it",
            self.path.display()
        ))
        .with_code(ErrorCode::AlreadyExists)
    }

    fn write(&self, text: &str, mode: u32) -> CliResult {
        self.replace(text, mode).map_err(|error| cannot_write(&self.path, &error))
    }

    /// Replaces the file atomically, unless another command has changed it since it was read.
    fn replace(&self, text: &str, mode: u32) -> io::Result<()> {
        let dir = File::open(self.path.parent().unwrap_or(&self.path))?;
        // Some network file systems have no locks.
        let _ = dir.lock();

        let current = read(&self.path)?;
        if current != self.old && current != Some(text.into()) {
            return Err(io::Error::other("another program has just changed the file"));
        }
        rename_durably(&self.stage(text, mode)?.0, &self.path)
    }

    /// Deletes or empties the file if it contains `text`. A failure only leaves a revoked token.
    fn undo(&self, text: &str) {
        if read(&self.path).ok().flatten() != Some(text.into()) {
            return;
        }

        let _ = match self.old {
            Some(_) => self.stage("", TOKEN_MODE).and_then(|new| fs::rename(&new.0, &self.path)),
            None => fs::remove_file(&self.path),
        };
    }

    /// Writes a temporary file next to this file, with this file's owner if it exists.
    fn stage(&self, text: &str, mode: u32) -> io::Result<TemporaryFile> {
        // `create_new` never follows a symlink, which another user of the directory could plant.
        let path = self.path.with_file_name(format!(".solder-{:016x}", fastrand::u64(..)));
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
        let temporary = TemporaryFile(path);

        // This undoes the umask. It can fail on FAT, which has no permissions.
        let _ = file.set_permissions(Permissions::from_mode(mode));
        if let Some(old) = if_exists(fs::symlink_metadata(&self.path))? {
            let is_shared =
                fs::metadata(self.path.with_file_name("."))?.mode() & libc::S_IWOTH != 0;
            // In a directory such as /tmp, anyone could have created the file to get the secret.
            if !is_shared {
                fchown(&file, Some(old.uid()), Some(old.gid()))?;
            }
        }

        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        Ok(temporary)
    }
}

/// Deletes the file when dropped, unless it was renamed.
struct TemporaryFile(PathBuf);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Follows symlinks, so that the target is replaced and not the link. The file may be missing.
fn resolve(given: &Path) -> io::Result<PathBuf> {
    let is_special = if_exists(fs::metadata(given))?.is_some_and(|found| !found.is_file());
    if is_special || given == Path::new("-") || given.as_os_str().as_bytes().ends_with(b"/") {
        return Err(io::Error::other("it is not a regular file"));
    }

    if geteuid().is_root() {
        check_links(given)?;
    }

    let path = path::absolute(given)?;
    match path.parent().zip(path.file_name()) {
        Some((dir, name)) if !path.is_symlink() => Ok(dir.canonicalize()?.join(name)),
        _ => path.canonicalize(),
    }
}

/// Returns `None` if the file does not exist.
fn read(path: &Path) -> io::Result<Option<Secret>> {
    let Some(file) = if_exists(File::open(path))? else { return Ok(None) };
    let mut bytes = Vec::new();
    file.take(READ_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Some(Secret::new(String::from_utf8_lossy_owned(bytes))))
}

fn cannot_write(path: &Path, error: &io::Error) -> CliError {
    let fix = match error.kind() {
        io::ErrorKind::NotFound => ". Create its directory first",
        io::ErrorKind::PermissionDenied => ". Use sudo, or choose another file",
        _ => "",
    };
    CliError::file(path, error).map_message(|message| format!("cannot write {message}{fix}"))
}
