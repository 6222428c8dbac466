//! Determines the board's name at startup. `member.toml` stores the name, and whether it came from
//! the host name.
//!
//! - With `--name`, the board takes that name.
//! - Without `--name`, a board that is named after its host follows a change of the host name,
//!   unless it has devices.
//! - Otherwise the name stays.
//!
//! The name is part of every device key, so only the operator can rename a board that has devices.
//! The keys are moved once there is a quorum. Until then, `former_name` records where they are.
//!
//! The cluster learns of a new name when the running member proposes `Command::Publish`. Ids never
//! change.
//!
//! A board that joins under the name of another member gets four hexadecimal digits appended. A
//! board keeps its name when it joins again, unless its store is unused: that SD card may be a
//! copy, so the board takes its host name.

use solder_engine::MemberTable;

use crate::board::data_dir::DataDir;
use crate::board::identity::Identity;
use crate::board::options::{DEFAULT_NAME, Options};

/// New values for the fields of `Identity` with the same names.
#[derive(Debug, PartialEq, Eq)]
struct NameChange {
    name: String,
    host_name: Option<String>,
}

/// The identity with its name for this start. `member.toml` is written only if something changes.
pub fn resolve_name(
    options: &Options,
    dir: &DataDir,
    identity: Identity,
    member_table: &MemberTable,
) -> Identity {
    if let Some(host) = ignored_host_name(options, &identity) {
        log::info!(
            "the host name is now {host}, but this board keeps the name {0}, because its device \
             commands and wires use that name. To rename the board and update them, use \
             --name={host}",
            identity.name
        );
    }

    let is_taken = |name: &str| member_table.is_name_taken(name, identity.member);
    let Some(NameChange { name, host_name }) = name_change(options, &identity, is_taken) else {
        return identity;
    };
    if name != identity.name {
        log::info!("renamed this board from {} to {name}", identity.name);
        if is_taken(&name) {
            log::warn!(
                "another member is also called {name}. Commands will ask for a member ID instead \
                 of this name"
            );
        }
    }

    let former_name = former_name_after(options, &identity, &name);
    let identity = Identity { name, host_name, former_name, ..identity };
    // The member serves even if the disk is full.
    if let Err(error) = dir.save_identity(identity.clone()) {
        log::warn!("cannot save this board's new name: {error}");
    }
    identity
}

/// The new name and `Identity::host_name`, if one of them changes.
fn name_change(
    options: &Options,
    identity: &Identity,
    is_taken: impl Fn(&str) -> bool,
) -> Option<NameChange> {
    // Options without a chosen name hold etcd's default, whatever name the member has.
    let is_chosen = !options.naming.is_default_name && options.name != DEFAULT_NAME;
    if is_chosen {
        use_chosen_name(&options.name, identity)
    } else {
        follow_host_name(options, identity, is_taken)
    }
}

/// Clears `host_name`, so that the board no longer follows its host.
fn use_chosen_name(name: &str, identity: &Identity) -> Option<NameChange> {
    if name == identity.name && identity.host_name.is_none() {
        return None;
    }
    Some(NameChange { name: name.to_owned(), host_name: None })
}

fn follow_host_name(
    options: &Options,
    identity: &Identity,
    is_taken: impl Fn(&str) -> bool,
) -> Option<NameChange> {
    let host = options.naming.host_name.as_ref()?;
    // As when joining by URL, digits are appended if another board already has the name.
    let suffixed = format!("{host}-{}", options.hardware.name_suffix());
    let change_to = |name| NameChange { name, host_name: Some(host.clone()) };

    let Some(recorded_host) = &identity.host_name else {
        // The name stays. Record the host name if the board is named after it.
        let is_named_after_host = identity.name == *host || identity.name == suffixed;
        return is_named_after_host.then(|| change_to(identity.name.clone()));
    };
    if recorded_host == host || options.naming.has_devices {
        return None;
    }

    let name = if is_taken(host) { suffixed } else { host.clone() };
    Some(change_to(name))
}

/// The old name under which the board's device keys are stored after it is renamed to `name`. After
/// two renames without a quorum in between, the keys are still under the first name.
fn former_name_after(options: &Options, identity: &Identity, name: &str) -> Option<String> {
    let name_in_keys = identity.former_name.as_ref().unwrap_or(&identity.name);
    if !options.naming.has_devices || name_in_keys == name {
        return None;
    }
    Some(name_in_keys.clone())
}

/// The new host name, if the board keeps its old name because it has devices.
fn ignored_host_name<'a>(options: &'a Options, identity: &Identity) -> Option<&'a String> {
    let host = options.naming.host_name.as_ref()?;
    let recorded_host = identity.host_name.as_ref()?;

    let is_ignored = options.naming.has_devices && host != recorded_host;
    is_ignored.then_some(host)
}

#[cfg(test)]
mod tests {
    use solder_base::types::{ClusterId, NodeId};

    use super::*;
    use crate::board::{Hardware, NamingOptions, lock_data_dir};
    use crate::offline::founding::new_identity;

    fn identity(name: &str, host_name: Option<&str>) -> Identity {
        Identity {
            host_name: host_name.map(Into::into),
            ..new_identity(ClusterId(1), NodeId(2), name.into())
        }
    }

    /// The options of a start without `--name`.
    fn on_host(host: &str) -> Options {
        Options {
            name: host.into(),
            naming: NamingOptions {
                is_default_name: true,
                host_name: Some(host.into()),
                has_devices: false,
            },
            hardware: Hardware::with_id("00005081"),
            ..Options::new("")
        }
    }

    fn with_name_flag(name: &str) -> Options {
        Options { name: name.into(), ..Options::new("") }
    }

    fn with_devices(mut options: Options) -> Options {
        options.naming.has_devices = true;
        options
    }

    /// Decides on the name in a cluster where another member is called "hall".
    fn decide(options: Options, identity: &Identity) -> Option<NameChange> {
        name_change(&options, identity, |name| name == "hall")
    }

    fn change_to(name: &str, host_name: Option<&str>) -> Option<NameChange> {
        Some(NameChange { name: name.into(), host_name: host_name.map(Into::into) })
    }

    fn current_and_former_name(identity: &Identity) -> (&str, Option<&str>) {
        (&identity.name, identity.former_name.as_deref())
    }

    #[test]
    fn a_default_name_follows_the_host_name() {
        let board = identity("pi", Some("pi"));
        assert_eq!(decide(on_host("pi"), &board), None);
        assert_eq!(decide(on_host("shed"), &board), change_to("shed", Some("shed")));
        assert_eq!(decide(on_host("hall"), &board), change_to("hall-5081", Some("hall")));

        let suffixed = identity("pi-5081", Some("pi"));
        assert_eq!(decide(on_host("pi"), &suffixed), None);
        assert_eq!(decide(on_host("shed"), &suffixed), change_to("shed", Some("shed")));
    }

    #[test]
    fn a_chosen_name_wins_and_stays() {
        let board = identity("pi", Some("pi"));
        assert_eq!(decide(with_name_flag("shed"), &board), change_to("shed", None));

        let renamed = identity("shed", None);
        assert_eq!(decide(with_name_flag("shed"), &renamed), None);
        assert_eq!(decide(on_host("attic"), &renamed), None);
        assert_eq!(decide(Options::new(""), &renamed), None);
    }

    #[test]
    fn records_a_missing_host_name() {
        for name in ["pi", "pi-5081"] {
            assert_eq!(decide(on_host("pi"), &identity(name, None)), change_to(name, Some("pi")));
        }
    }

    #[test]
    fn only_the_operator_renames_a_board_with_devices() {
        let scratch = tempfile::TempDir::new().expect("a temporary directory");
        let dir = lock_data_dir(scratch.path()).expect("free space");
        let start = |options: Options, identity: &Identity| {
            resolve_name(&options, &dir, identity.clone(), &MemberTable::default())
        };
        let founded = identity("hall", Some("hall"));

        let kept = start(with_devices(on_host("corridor")), &founded);
        assert_eq!(kept, founded);

        let without_devices = start(on_host("corridor"), &kept);
        assert_eq!(current_and_former_name(&without_devices), ("corridor", None));

        let renamed = start(with_devices(with_name_flag("corridor")), &kept);
        assert_eq!(current_and_former_name(&renamed), ("corridor", Some("hall")));

        let restarted = start(with_devices(on_host("pi")), &renamed);
        assert_eq!(current_and_former_name(&restarted), ("corridor", Some("hall")));

        // The keys have not been moved yet.
        let renamed_twice = start(with_devices(with_name_flag("attic")), &renamed);
        assert_eq!(current_and_former_name(&renamed_twice), ("attic", Some("hall")));
        let saved = dir.ensure_identity(|| unreachable!("the file exists")).expect("a valid file");
        assert_eq!(saved, renamed_twice);

        let renamed_back = start(with_devices(with_name_flag("hall")), &renamed_twice);
        assert_eq!(current_and_former_name(&renamed_back), ("hall", None));
    }
}
