//! Why a device cannot be added, edited, removed or renamed.

use std::path::PathBuf;

use solder_cli_base::{CliError, ErrorCode};
use solder_device_runtime::RenameNotes;

use super::device_flags::HARDWARE_KEYS;
use crate::suggestions::quote;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DefineError {
    #[error(
        "Solder does not run as a service here. Run this command on the board that has the \
         device.\nWithout the service, edit the server's config file and send the server SIGHUP"
    )]
    NoService,
    #[error(
        "{target} is not this board's service, and devices cannot be changed over the network. Run \
         this command on the board that has the device, without --endpoints or a saved login"
    )]
    OtherServer { target: String },
    #[error("this board is {own}, not {named}. Run this command on the board that has the device")]
    OtherBoard { own: String, named: String },
    #[error(
        "the service reads no conf.d, because its config file is not named solder.toml. Edit that \
         file, then run `sudo solder reload`"
    )]
    NoDropIns,
    #[error(
        "this board has `gpio = \"off\"`. Change it to \"auto\" in the config file, then run \
         `sudo systemctl restart solder`"
    )]
    GpioOff,
    #[error(
        "this machine has no GPIO chip. To simulate one, set `gpio = \"simulated\"` in the config \
         file, then run `sudo systemctl restart solder`"
    )]
    NoChips,
    #[error("the name {name:?} starts with a dot, which would hide its file. Choose another name")]
    HiddenName { name: String },
    #[error("{path} already exists, and does not define {name}. Rename that file or the device")]
    FileExists { name: String, path: PathBuf },
    #[error(
        "{name} is defined in {path}, line {line}, and not in a file of its own in conf.d. Edit \
         that file, then run `sudo solder reload`.\nTo change a setting there, use `sudo \
         solder gpio edit {}`",
        quote(name)
    )]
    SharedFile { name: String, path: PathBuf, line: usize },
    #[error(
        "{name} is defined in {path}, which is a symlink. Change the link or its target, then run \
         `sudo solder reload`"
    )]
    LinkedFile { name: String, path: PathBuf },
    #[error(
        "{name} is already defined in {path}. To change only some settings, use `sudo solder gpio \
         edit {}`.\nTo replace all of them, add --replace",
        quote(name)
    )]
    AlreadyDefined { name: String, path: PathBuf },
    #[error("a device needs one of --{}", HARDWARE_KEYS.join(", --"))]
    NoHardware,
    #[error(
        "--replace needs all settings of {name}, including those that stay the same. It now \
         has:\n  {flags}\nTo change only some of them, use `sudo solder gpio edit {}`",
        quote(name)
    )]
    PartialReplacement { name: String, flags: String },
    #[error("nothing was changed. To change only some settings, use `sudo solder gpio edit`")]
    ReplacementDeclined,
    #[error("nothing was changed")]
    EditDeclined,
    #[error(
        "nothing was applied. The config files still have that edit, so a restart would apply it. \
         Undo it, or change the rules and limits"
    )]
    PendingEditDeclined,
    #[error(
        "nothing was changed, because this command would also apply that edit of the config \
         files. Undo the edit, or apply it with `sudo solder reload`"
    )]
    PendingEditUnconfirmed,
    #[error("give a setting to change, or --unset SETTING. {name} now has:\n  {flags}")]
    NothingToEdit { name: String, flags: String },
    #[error("--unset: there is no setting {key:?}. The device has:\n  {flags}")]
    UnknownSetting { key: String, flags: String },
    #[error("`{key}` is both set and unset. Remove one of the two flags")]
    SetAndUnset { key: String },
    #[error("this would make {name} an output, and drive its line. If you want that, add --output")]
    WouldBecomeOutput { name: String },
    #[error("this would make {name} an input. Add --output or --input to choose its direction")]
    WouldBecomeInput { name: String },
    #[error(
        "cannot change `{key}` in {path}, line {line}, because it needs one line for each setting. \
         Edit that file, then run `sudo solder reload`"
    )]
    SettingNotEditable { key: String, path: PathBuf, line: usize },
    #[error(
        "{number} could be a GPIO number or a pin of the header. For the GPIO number, write --line \
         GPIO{number}{}",
        pin_line.as_ref().map(|line| format!(". Pin {number} is --line {line}")).unwrap_or_default()
    )]
    BareLineNumber { number: u8, pin_line: Option<String> },
    #[error("{other} already uses {line}. Choose another line, or remove {other} first")]
    LineTaken { line: String, other: String },
    #[error(
        "this board's config files have no device {name:?}. Check the name and the board with \
         `solder gpio list`.\nIf its file was already deleted, run `sudo solder reload`"
    )]
    NotDefined { name: String },
    #[error(
        "the change to {path} was saved, but the service is not ready to reload. To apply it, run \
         `sudo systemctl restart solder`"
    )]
    NotServing { path: PathBuf },
    #[error("a rename cannot move a device from {own} to another board. Omit the new name's board")]
    MovesBoard { own: String },
    #[error("the device is already named {name}. Choose another name")]
    SameName { name: String },
    #[error(
        "the new name has more than {} bytes. Choose a shorter name",
        RenameNotes::NAME_BYTES_MAX
    )]
    NameTooLong,
    #[error("the new name would make a key too long. Choose a shorter name, or delete {key}")]
    KeyTooLong { key: String },
    #[error(
        "a condition in {key} would misread the name {name:?}. Choose a name without words such as \
         'while', 'until' or 'for'"
    )]
    MisreadName { name: String, key: String },
    #[error("{name} already exists, in {path}. Choose another name, or rename that device first")]
    NameTaken { name: String, path: PathBuf },
    #[error(
        "the server already runs a device named {name}. Choose another name.\nIf you have deleted \
         that device from the config, run `sudo solder reload` first"
    )]
    NameRunning { name: String },
    #[error(
        "{old} was renamed to {new}, but its keys have not moved yet. Choose another name, or try \
         again when the service has started or reloaded, and has a quorum"
    )]
    RenamePending { old: String, new: String },
    #[error(
        "rules or limits still refer to {device}, and would apply to the renamed device. Choose \
         another name, or remove those references while the service runs:\n{script}"
    )]
    Leftovers { device: String, script: String },
    #[error(
        "cannot replace the name {name} in {path}. Write it there without escape sequences, then \
         try again"
    )]
    NotEditable { name: String, path: PathBuf },
    #[error(
        "{old} is now {new} in the config file, but the server has not confirmed that its rules and \
         its limit have moved.\nCheck `solder status` and the log. To go back, run `sudo solder gpio \
         rename {} {}`",
        quote(new),
        quote(old)
    )]
    NotMoved { old: String, new: String },
}

impl DefineError {
    /// Like the conversion that `?` makes, but with the error's code.
    pub(crate) fn coded(self) -> CliError {
        let code = match self {
            Self::NoService | Self::NoDropIns | Self::GpioOff | Self::NoChips => {
                ErrorCode::Unsupported
            }
            Self::OtherServer { .. }
            | Self::OtherBoard { .. }
            | Self::HiddenName { .. }
            | Self::MovesBoard { .. }
            | Self::SameName { .. }
            | Self::NameTooLong
            | Self::NoHardware
            | Self::PartialReplacement { .. }
            | Self::NothingToEdit { .. }
            | Self::UnknownSetting { .. }
            | Self::SetAndUnset { .. }
            | Self::BareLineNumber { .. } => ErrorCode::Usage,
            Self::ReplacementDeclined
            | Self::EditDeclined
            | Self::PendingEditDeclined
            | Self::PendingEditUnconfirmed => ErrorCode::Interrupted,
            Self::SharedFile { .. }
            | Self::LinkedFile { .. }
            | Self::KeyTooLong { .. }
            | Self::MisreadName { .. }
            | Self::RenamePending { .. }
            | Self::Leftovers { .. }
            | Self::WouldBecomeOutput { .. }
            | Self::WouldBecomeInput { .. }
            | Self::SettingNotEditable { .. }
            | Self::NotEditable { .. } => ErrorCode::Rejected,
            Self::FileExists { .. }
            | Self::AlreadyDefined { .. }
            | Self::LineTaken { .. }
            | Self::NameTaken { .. }
            | Self::NameRunning { .. } => ErrorCode::AlreadyExists,
            Self::NotDefined { .. } => ErrorCode::NotFound,
            Self::NotServing { .. } | Self::NotMoved { .. } => ErrorCode::Unavailable,
        };
        CliError::other(self).with_code(code)
    }
}
