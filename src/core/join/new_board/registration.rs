//! Registers this board with a discovery service, and reads which other boards have registered. The
//! URL's *token* identifies the planned cluster, which has one *slot* for each expected board.
//!
//! A board's registration ID is derived from its key, so a copy of its SD card has the same ID.
//! Both boards could then believe that they are first, and found two clusters. To prevent that, a
//! board records on disk (`self.origin`) that it is registering, and fails if it finds a
//! registration under its ID that it did not make.

use std::net::{IpAddr, Ipv4Addr};

use solder_datadir::board::{primary_address, source_address_for};

use super::decision::{JoinStep, RegisteredBoard, Registrations, next_step};
use super::discovery_client::{DiscoveryClient, DiscoveryError};
use super::error::JoinFailure;
use super::retry::JoinState;

#[derive(derive_more::From)]
pub(super) enum RegistrationError {
    /// This board has no network address to register.
    NoAddress,
    Service {
        error: DiscoveryError,
        /// The number of registrations made without the URL's secret, if they may explain the
        /// error.
        foreign_count: usize,
    },
    /// The disk has failed, or a clone of this board has registered.
    #[from]
    Fatal(JoinFailure),
}

impl From<DiscoveryError> for RegistrationError {
    fn from(error: DiscoveryError) -> RegistrationError {
        RegistrationError::Service { error, foreign_count: 0 }
    }
}

impl JoinState<'_> {
    /// Registers this board if it is missing and a slot is free. Returns the latest registrations.
    pub(super) async fn ensure_registered(
        &mut self,
        id: &str,
        has_certificate: bool,
    ) -> Result<Registrations, RegistrationError> {
        let must_register =
            |listed: &Registrations| next_step(listed, id, has_certificate) == JoinStep::Register;

        let mut registrations = self.service().registrations().await?;
        if must_register(&registrations) {
            let rejection = self.register(&registrations, id).await?;
            registrations = self.service().registrations().await?;

            match rejection {
                Some(error) if must_register(&registrations) => {
                    let foreign_count = registrations.foreign.len();
                    return Err(RegistrationError::Service { error, foreign_count });
                }
                // If other boards have filled the slots first, they can admit this board.
                Some(error) => log::debug!("{error}"),
                None => log::info!(
                    "registered with the discovery service: {} of {} boards",
                    registrations.boards.len().min(registrations.size as usize),
                    registrations.size
                ),
            }
        }

        self.check_not_cloned(&registrations, id).await?;
        Ok(registrations)
    }

    /// Sends this board's registration. Returns the service's rejection, if any.
    async fn register(
        &mut self,
        registrations: &Registrations,
        id: &str,
    ) -> Result<Option<DiscoveryError>, RegistrationError> {
        let urls = self.urls_for_service().await.ok_or(RegistrationError::NoAddress)?;

        // Write the record first. Otherwise, after a power cut, this board could mistake its own
        // registration for that of a clone.
        let has_tried_before = self.origin.has_registered(&self.options.url.token);
        self.save_registration(registrations, id)?;

        let is_new = match self.service().register(id, self.options.name, &urls).await {
            Ok(is_new) => is_new,
            Err(rejection) if rejection.is_permanent() => return Ok(Some(rejection)),
            Err(error) => return Err(error.into()),
        };

        // If the service had this ID before this board ever sent it, a clone has registered. Undo
        // the record, so that `check_not_cloned` notices.
        let is_ours = is_new || has_tried_before;
        if !is_ours {
            self.origin.clear_registration(self.options.key_dir).map_err(JoinFailure::File)?;
        }
        Ok(None)
    }

    /// Checks that this board itself made the registration under its ID, if there is one. It did if
    /// its disk says so, or if the registration has its address. Then saves the current list of
    /// other boards, for use while the service is down.
    async fn check_not_cloned(
        &mut self,
        registrations: &Registrations,
        id: &str,
    ) -> Result<(), JoinFailure> {
        let Some(own) = registrations.boards.iter().find(|board| board.id == id) else {
            return Ok(());
        };

        let is_ours =
            self.origin.has_registered(&self.options.url.token) || self.has_our_address(own).await;
        if !is_ours {
            let url = own.urls.first().cloned();
            return Err(JoinFailure::ClonedKey { name: own.name.clone(), url });
        }
        self.save_registration(registrations, id)
    }

    /// Persists that this board has registered, along with the other registered boards.
    fn save_registration(
        &mut self,
        registrations: &Registrations,
        id: &str,
    ) -> Result<(), JoinFailure> {
        let others: Vec<_> = registrations.boards.iter().filter(|board| board.id != id).collect();
        Ok(self.origin.save_registration(self.options.key_dir, &self.options.url.token, &others)?)
    }

    pub(super) async fn has_our_address(&self, board: &RegisteredBoard) -> bool {
        self.urls_for_service().await.is_some_and(|urls| board.has_any_url(&urls))
    }

    /// Returns this board's URLs as the service's host would see them. If the service runs on this
    /// machine, the outward address replaces loopback.
    async fn urls_for_service(&self) -> Option<Vec<String>> {
        let network = self.options.network;
        for host in self.service().hosts {
            let addresses = host.resolve().await.unwrap_or_default();
            let local_ip = addresses.iter().find_map(|address| source_address_for(address.ip()));
            let outward_ip = local_ip.filter(|ip| !ip.is_loopback()).or_else(primary_address);
            if let Some(ip) = outward_ip {
                return Some(network.urls(ip));
            }
        }

        // Configured URLs do not depend on the address, so loopback serves as a placeholder.
        if network.has_fixed_urls() {
            return Some(network.urls(IpAddr::V4(Ipv4Addr::LOCALHOST)));
        }
        None
    }

    pub(super) fn service(&self) -> &DiscoveryClient<'_> {
        self.service.as_ref().expect("the URL names a service")
    }
}
