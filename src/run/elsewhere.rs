//! Decides whether the data of a board stays when it is started with the URL of a cluster.
//!
//! ```text
//!   a member of that cluster, as far as it knows    serves; the URL only names addresses of members
//!   a cluster of its own, with an unused store      removes the store, and joins
//!   all others                                      serves; the URL is ignored, with a warning that says why
//! ```

use crate::{
    config::Settings,
    join::{JoinUrl, Origin},
    member::{Claim, Use, use_of},
    peer::BoardTls,
    rpc::{Condition, conditions::DISCOVERY_IGNORED},
};

/// What the board does.
pub(super) enum Fate {
    Serves,
    /// The data has been removed.
    Joins,
    /// It serves its data, and reports this warning.
    Ignores(Condition),
}

/// `folder`: the one with this board's keys.
pub(super) fn decide(settings: &Settings, url: &JoinUrl, claim: &Claim) -> Result<Fate, String> {
    let folder = &claim.tls_dir();
    let tls = BoardTls::open(folder)?;
    let token = Origin::token(folder);
    if is_of(url, tls.as_ref(), &token) || settings.force_new_cluster {
        return Ok(Fate::Serves);
    }
    let dir = settings.data_dir.display();
    let has_joined = tls.is_some_and(|tls| tls.has_certificate() && !tls.has_ca_key());
    let found = match use_of(&settings.data_dir, &url.token) {
        Ok(None) if has_joined => Some(Use::Members),
        Ok(found) => found,
        Err(error) => Some(Use::Alone(error.to_string())),
    };
    let why = match found {
        None => {
            claim.clear().map_err(|error| error.to_string())?;
            log::warn!(
                "{dir} had the store of a board alone that no client had written to: it is removed, and this board joins the cluster \
                 of --discovery"
            );
            return Ok(Fate::Joins);
        }
        // It may have joined the same cluster by an invitation.
        Some(Use::Members) if url.pin().is_none() && token.is_empty() && has_joined => {
            return Ok(Fate::Serves);
        }
        Some(Use::Members) => "which has, or had, other members".to_owned(),
        Some(Use::Alone(what)) => format!("of this board alone: {what}"),
    };
    Ok(Fate::Ignores(DISCOVERY_IGNORED.with(
        format!("--discovery is ignored: {dir} has the data of another cluster, {why}. This board serves that data, and is no member of the cluster of the URL"),
        "to keep this data, remove the `discovery` setting. To discard it and join: `sudo solder join --fresh`, or where Solder does not run \
         as a service, start it with another --data-dir. For others to join this board: `solder invite` here",
    )))
}

/// An invitation contains the hash of the CA's certificate. A discovery token is compared with the one that the board registered with.
///
/// A board that was recovered with a new CA still has the URL of its old cluster in its config file.
fn is_of(url: &JoinUrl, tls: Option<&BoardTls>, token: &str) -> bool {
    match url.pin() {
        Some(pin) => tls.is_some_and(|tls| [tls.pin(), tls.former_pin()].contains(&Some(pin.clone()))),
        None => !token.is_empty() && token == url.token,
    }
}
