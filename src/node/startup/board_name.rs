//! Determines the board's name at startup. `member.toml` stores the name, and whether it came from
//! the host name.
//!
//! ```text
//!   --name given                   that name, from the next start on
//!   no --name, host name changed   the new host name, if the board used the old one and has no devices
//!   otherwise                      the name stays
//! ```
//!
//! The name is part of every device key, so only the operator can rename a board that has devices.
//! The keys are moved once there is a quorum. Until then, `former_name` records where they are.
//!
//! The cluster learns of a new name through `Publish`. Ids never change.

use crate::board::data_dir::DataDir;
use crate::board::identity::Identity;
use crate::board::options::{DEFAULT_NAME, Options};
use crate::engine::member_table::MemberTable;

/// The identity with its name for this start. `member.toml` is written only if something changes.
pub(super) fn resolve_name(
    options: &Options,
    dir: &DataDir,
    identity: Identity,
    member_table: &MemberTable,
) -> Identity {
    let is_taken = |name: &str| member_table.is_name_taken(name, identity.member);
    if let Some(host) = ignored_host_name(options, &identity) {
        log::info!(
            "the host name is now {host}, but this board keeps the name {0}, because its device commands and \
             wires use that name. To rename the board and update them, use --name={host}",
            identity.name
        );
    }
    let Some((name, host_name)) = new_name(options, &identity, is_taken) else { return identity };
    if name != identity.name {
        log::info!("renamed this board from {} to {name}", identity.name);
        if is_taken(&name) {
            log::warn!(
                "another member is also called {name}. Commands will ask for a member ID instead of \
                this name"
            );
        }
    }
    let former_name = former_name_after(options, &identity, &name);
    let identity = Identity { name, host_name, former_name, ..identity };
    // The member serves even if the disk is full.
    dir.save_identity(identity.clone()).unwrap_or_else(|error| {
        log::warn!("cannot save this board's new name: {error}");
        identity
    })
}

/// The old name under which the board's device keys are stored after it is renamed to `name`. After
/// two renames without a quorum in between, the keys are still under the first name.
fn former_name_after(options: &Options, identity: &Identity, name: &str) -> Option<String> {
    let before = identity.former_name.as_ref().unwrap_or(&identity.name);
    Some(before.clone()).filter(|before| options.naming.has_devices && before != name)
}

/// The new host name, if the board keeps its old name because it has devices.
fn ignored_host_name<'a>(options: &'a Options, identity: &Identity) -> Option<&'a String> {
    let has_changed =
        |host: &&String| identity.host_name.as_ref().is_some_and(|before| before != *host);
    options.naming.host_name.as_ref().filter(has_changed).filter(|_| options.naming.has_devices)
}

/// The new name and `Identity::host_name`, if one of them changes.
///
/// 1. A name that the operator chose always wins, and clears `host_name`.
/// 2. A board that was named after its host follows a new host name, unless it has devices.
/// 3. A board without a recorded host name keeps its name. If the name matches the host's,
///    `host_name` is recorded.
fn new_name(
    options: &Options,
    identity: &Identity,
    is_taken: impl Fn(&str) -> bool,
) -> Option<(String, Option<String>)> {
    // Options without a chosen name hold etcd's default, whatever name the member has.
    let is_chosen = !options.naming.is_default_name && options.name != DEFAULT_NAME;
    if is_chosen {
        let changed = options.name != identity.name || identity.host_name.is_some();
        return changed.then(|| (options.name.clone(), None));
    }
    let host = options.naming.host_name.as_ref()?;
    // As when joining by URL, digits are appended if another board already has the name.
    let suffixed = format!("{host}-{}", options.hardware.name_suffix());
    match &identity.host_name {
        Some(before) if before == host || options.naming.has_devices => None,
        Some(_) => {
            let name = if is_taken(host) { suffixed } else { host.clone() };
            Some((name, Some(host.clone())))
        }
        // Data directories from early builds of 0.1.0 do not have this field.
        None => {
            let is_named_after_host = [host, &suffixed].contains(&&identity.name);
            is_named_after_host.then(|| (identity.name.clone(), Some(host.clone())))
        }
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::{ClusterId, NodeId};

    use super::*;
    use crate::board::{Hardware, NamingOptions, lock_data_dir};
    use crate::startup::founding::new_identity;

    #[test]
    fn names_follow_flags_and_hosts() {
        let identity = |name: &str, host_name: Option<&str>| Identity {
            cluster: ClusterId(1),
            member: NodeId(2),
            name: name.into(),
            host_name: host_name.map(Into::into),
            former_name: None,
            replaces: None,
            incarnation: 3,
            has_always_stamped: true,
            converting_to: None,
            is_forced: false,
            founded_s: 0,
            starts: solder_base::types::StartHistory::default(),
        };
        let started = |chosen: Option<&str>, host: &str| Options {
            name: chosen.unwrap_or(host).into(),
            naming: NamingOptions {
                is_default_name: chosen.is_none(),
                host_name: chosen.is_none().then(|| host.to_owned()),
                has_devices: false,
            },
            hardware: Hardware::with_id("00005081"),
            ..Options::new("")
        };
        let of = |options: &Options, identity: &Identity| {
            new_name(options, identity, |name| name == "hall")
                .map(|(name, host)| (name, host.unwrap_or_default()))
        };
        let is = |name: &str, host: &str| Some((name.to_owned(), host.to_owned()));
        let by_host = identity("pi", Some("pi"));
        assert_eq!(of(&started(None, "pi"), &by_host), None);
        assert_eq!(of(&started(None, "shed"), &by_host), is("shed", "shed"));
        let joined = identity("pi-5081", Some("pi"));
        assert_eq!(
            of(&started(None, "pi"), &joined),
            None,
            "the cluster made its name unlike the others'"
        );
        assert_eq!(of(&started(None, "shed"), &joined), is("shed", "shed"));
        assert_eq!(
            of(&started(None, "hall"), &by_host),
            is("hall-5081", "hall"),
            "another is called hall"
        );
        assert_eq!(of(&started(Some("shed"), "pi"), &by_host), is("shed", ""));
        let chosen = identity("shed", None);
        assert_eq!(of(&started(Some("shed"), "pi"), &chosen), None);
        assert_eq!(of(&started(None, "attic"), &chosen), None, "it was chosen once");
        assert_eq!(
            of(&started(None, "pi"), &identity("pi", None)),
            is("pi", "pi"),
            "an older version"
        );
        assert_eq!(of(&started(None, "pi"), &identity("pi-5081", None)), is("pi-5081", "pi"));
        assert_eq!(of(&Options::new(""), &chosen), None);
    }
    #[test]
    fn a_board_with_devices_is_renamed_by_its_operator_alone() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let dir = lock_data_dir(dir.path()).expect("room");
        let founded = Identity {
            host_name: Some("hall".into()),
            ..new_identity(ClusterId(1), NodeId(2), "hall".into())
        };
        let start = |identity: Identity, chosen: Option<&str>, host: &str, has_devices| {
            let options = Options {
                name: chosen.unwrap_or(host).into(),
                naming: NamingOptions {
                    is_default_name: chosen.is_none(),
                    host_name: chosen.is_none().then(|| host.to_owned()),
                    has_devices,
                },
                ..Options::new("")
            };
            resolve_name(&options, &dir, identity, &MemberTable::default())
        };
        let names = |identity: &Identity| {
            (identity.name.clone(), identity.former_name.clone().unwrap_or_default())
        };
        let is =
            |name: &str, former_name_after: &str| (name.to_owned(), former_name_after.to_owned());
        let kept = start(founded.clone(), None, "corridor", true);
        assert_eq!(kept, founded);
        assert_eq!(
            names(&start(kept.clone(), None, "corridor", false)),
            is("corridor", ""),
            "the devices were removed"
        );
        let chosen = start(kept, Some("corridor"), "corridor", true);
        assert_eq!(names(&chosen), is("corridor", "hall"));
        assert_eq!(names(&start(chosen.clone(), None, "pi", true)), is("corridor", "hall"));
        // The keys have not been moved yet.
        let twice = start(chosen, Some("attic"), "pi", true);
        assert_eq!(names(&twice), is("attic", "hall"));
        assert_eq!(
            dir.ensure_identity(|| unreachable!("it was written")).expect("it is good"),
            twice
        );
        assert_eq!(names(&start(twice, Some("hall"), "pi", true)), is("hall", ""));
    }
}
