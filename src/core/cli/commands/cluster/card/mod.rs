//! `solder invite --card`: prepares the boot partition of an SD card, so that the board joins the
//! cluster at its first boot.
//!
//! The card gets a config file, `solder.toml`, with the board's name and a single-use invite URL.
//! On the board, Solder's package imports that file at boot (`packaging/import`).
//!
//! If the image does not contain Solder, `--package` also writes the package, a script that
//! installs it, and the *hooks*: files that make the image run that script.
//!
//! An invite URL gives access to all data. So everything is validated before the invitation is
//! created, and the invitation is revoked if it cannot be written.

mod hooks;
mod image;

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use solder_base::input::{self, read_settings_file};
use solder_base::system::{if_exists, rename_durably};
use solder_client::rpc::{InviteRequest, InviteRevokeRequest, InviteStatus};
use solder_config::{Flags, HostInfo, Settings, Sources};
use solder_join::JoinUrl;

use crate::output::print::time_left;
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Session, sections};

const CONFIG: &str = "solder.toml";

#[derive(Args, Default, PartialEq)]
pub(super) struct CardArgs {
    /// Write a single-use invitation to the boot partition of an SD card, which is mounted at DIR.
    /// The board joins at its first boot.
    #[arg(long, value_name = "DIR", requires = "name", conflicts_with = "uses")]
    card: Option<PathBuf>,
    /// With --card, the name of the new board. Give each card a different name. It overrides a name
    /// in the config file, and does not change the hostname.
    #[arg(long, requires = "card")]
    name: Option<String>,
    /// With --card, a .deb package that the board installs. Omit it if the image already has
    /// Solder. If this machine has no dpkg-deb, the file name must end in the architecture, as in
    /// solder_arm64.deb.
    #[arg(long, value_name = "FILE", requires = "card")]
    package: Option<PathBuf>,
    /// With --card, the new board's config file [default: the card's solder.toml, if it has one].
    #[arg(long, value_name = "FILE", requires = "card")]
    config: Option<PathBuf>,
}

#[derive(Serialize)]
struct CardReport<'a> {
    name: &'a str,
    /// The ID of the invitation. Its URL is only on the card.
    id: &'a str,
    /// -1 if the invitation never expires.
    #[serde(rename = "TTL")]
    ttl_s: i64,
}

impl Report for CardReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        let CardReport { name, id, ttl_s } = *self;
        let ttl = time_left(ttl_s, "an unlimited time");
        output
            .line(format_args!("The card is ready for {name}. Invitation {id} is valid for {ttl}"));
    }
}

/// Prepares the card. Returns false, and does nothing, without `--card`.
pub(super) async fn prepare(
    args: &CardArgs,
    request: &InviteRequest,
    session: &Session,
) -> CliResult<bool> {
    let (Some(card), Some(name)) = (&args.card, &args.name) else { return Ok(false) };
    image::check_boot_partition(card)?;

    let previous = read_if_exists(&card.join(CONFIG))?;
    let source = args.config.clone().or_else(|| previous.is_some().then(|| card.join(CONFIG)));
    let (text, settings) = load_config(source.as_deref(), name)?;
    let package =
        args.package.as_deref().map(|path| image::read_package(path, card)).transpose()?;
    let hooks = if package.is_some() { hooks::plan(card)? } else { Vec::new() };

    let (list, _) = session.client.members().await?;
    if settings.cluster.replaces.is_none()
        && list.members.iter().any(|member| member.name == settings.name)
    {
        return Err(CliError::other(format!(
            "the cluster already has a board named {name}. Choose another name, or first run \
             `solder member remove {name}`"
        ))
        .with_code(ErrorCode::AlreadyExists));
    }
    let invites = session.client.invites().await?.invites;

    // A full or write-protected card fails here, before there is an invitation.
    let mut changed = false;
    if let Some(package) = package {
        changed |= write(card, "solder.deb", &package)?;
        changed |= write(card, "solder-install.sh", include_bytes!("install.sh"))?;
    }

    let previous = input::decode_text(&previous.unwrap_or_default()).unwrap_or_default();
    let (id, ttl_s) = if let Some(kept) = reusable_invitation(&previous, &text, request, &invites) {
        changed |= write_hooks(card, &hooks)?;
        (kept.id.clone(), kept.ttl)
    } else {
        let invitation = session.client.invite(&InviteRequest { uses: 1, ..*request }).await?;
        if let Err(failure) = write_invitation(card, &text, &invitation.url, &hooks) {
            return Err(revoke_unwritten(&invitation.id, failure, session).await);
        }
        revoke_overwritten(&previous, &invites, session).await?;
        changed = true;
        // A new invitation reports an unlimited TTL as 0, but a listed invitation as -1.
        (invitation.id, if invitation.ttl == 0 { -1 } else { invitation.ttl })
    };

    session.printer().print_change(&CardReport { name, id: &id, ttl_s }, changed)?;
    errln!(
        "Eject the card and boot the board. If it does not join, read solder-status.txt on the card"
    );
    Ok(true)
}

/// Returns the card's invitation if its config file needs no other change, and the invitation has
/// at least half of the requested lifetime left.
fn reusable_invitation<'a>(
    previous: &str,
    config: &str,
    request: &InviteRequest,
    invites: &'a [InviteStatus],
) -> Option<&'a InviteStatus> {
    let table: toml::Table = previous.parse().ok()?;
    let url = table.get("discovery")?.as_str()?;
    if solder_config::with_setting(config.as_bytes(), sections(), "discovery", url).ok()?
        != previous
    {
        return None;
    }

    let id = JoinUrl::parse(url).ok()?.token;
    let invite = invites.iter().find(|invite| invite.id == id && is_for_one_card(invite))?;
    let has_lifetime = match request.ttl {
        0 => invite.ttl == -1,
        ttl_s => (ttl_s / 2..=ttl_s).contains(&invite.ttl),
    };
    (has_lifetime && invite.replica == request.replica).then_some(invite)
}

/// An invitation for several boards may also be on other cards.
fn is_for_one_card(invite: &InviteStatus) -> bool {
    invite.uses == 1 && invite.used == 0
}

/// Revokes the unused invitation in the config file that the card had before.
async fn revoke_overwritten(
    previous: &str,
    invites: &[InviteStatus],
    session: &Session,
) -> CliResult {
    for old in invites.iter().filter(|old| is_for_one_card(old) && previous.contains(&old.id)) {
        session.client.invite_revoke(&InviteRevokeRequest { id: old.id.clone() }).await?;
        errln!("Revoked the card's previous invitation, {}", old.id);
    }
    Ok(())
}

/// Writes the config file with the invite URL, and the hooks that install the package.
fn write_invitation(card: &Path, config: &str, url: &str, hooks: &[(&str, String)]) -> CliResult {
    let config = solder_config::with_setting(config.as_bytes(), sections(), "discovery", url)?;
    write(card, CONFIG, config.as_bytes())?;

    // The hooks come last. A board that installed the package without a config file would start its
    // own cluster.
    write_hooks(card, hooks)?;
    Ok(())
}

/// Returns whether a file has changed.
fn write_hooks(card: &Path, hooks: &[(&str, String)]) -> CliResult<bool> {
    let mut changed = false;
    for (name, text) in hooks {
        changed |= write(card, name, text.as_bytes())?;
    }
    Ok(changed)
}

/// Revokes the invitation of a card that could not be written. Returns the error to report.
async fn revoke_unwritten(id: &str, failure: CliError, session: &Session) -> CliError {
    let request = InviteRevokeRequest { id: id.to_owned() };
    let Err(error) = session.client.invite_revoke(&request).await else { return failure };

    let message = format!(
        "{failure}\nInvitation {id} is still valid, because it could not be revoked: {error}. \
         Run `solder invite remove {id}`"
    );
    CliError::other(message).caused_by(error)
}

/// Validates the config file as the board will load it. Returns its text with `name` set, and its
/// settings.
fn load_config(path: Option<&Path>, name: &str) -> CliResult<(String, Settings)> {
    // The invitation does not exist yet, so validate with a well-formed invite URL made of zeros.
    // `write_invitation` replaces it.
    let placeholder = format!("https://127.0.0.1:2380/join/{0:016}#{0:032}.{0:064}", 0);
    let flags = Flags::from_pairs([
        ("config-file", path.map(|path| path.display().to_string())),
        ("name", Some(name.to_owned())),
        ("discovery", Some(placeholder.clone())),
    ]);

    // This machine's SOLDER_... variables do not apply to the board.
    let host = HostInfo { environment: Default::default(), ..HostInfo::detect(sections())? };
    let mut sources = Sources::read(&flags, &host, None)?;
    for drop_in in sources.drop_ins(sections())? {
        errln!(
            "Warning: the board will not get {}. Copy it to /etc/solder/conf.d there",
            drop_in.path.display()
        );
        sources.set_content(&drop_in.path, None);
    }
    let settings = sources.settings(sections())?;

    let original = match path {
        Some(path) => read_settings_file(path).map_err(|error| CliError::file(path, &error))?,
        None => Vec::new(),
    };
    let text = solder_config::with_setting(&original, sections(), "name", &settings.name)?;
    let text = solder_config::with_setting(text.as_bytes(), sections(), "discovery", &placeholder)?;
    Ok((text, settings))
}

fn read_if_exists(path: &Path) -> CliResult<Option<Vec<u8>>> {
    if_exists(read_settings_file(path)).map_err(|error| CliError::file(path, &error))
}

/// Replaces a file atomically and durably. It sets the mode only at creation, because FAT rejects
/// `chmod`. Returns false if the file already has this content.
fn write(card: &Path, name: &str, content: &[u8]) -> CliResult<bool> {
    let path = card.join(name);
    if fs::read(&path).is_ok_and(|old| old == content) {
        return Ok(false);
    }

    let temporary = card.join(format!("{name}.new"));
    let mode = if name.ends_with(".sh") { 0o700 } else { 0o600 };

    let replace = || {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(mode)
            .open(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        drop(file);
        rename_durably(&temporary, &path)
    };

    replace().map_err(|error| {
        let _ = fs::remove_file(&temporary);
        let advice = "Check that the card is writable and has free space";
        CliError::other(format!("cannot write {}: {error}. {advice}", path.display()))
            .with_code(ErrorCode::of_io(&error))
    })?;
    Ok(true)
}
