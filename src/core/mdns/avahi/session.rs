//! Keeps the entry groups of one running avahi equal to what the `Announcer` holds.
//!
//! Each service and each shared name has its own group, so a change, a name conflict or a rejection
//! does not disturb the others. Changed content gets a new group, because avahi delays a group for
//! minutes if it is committed often.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Instant;

use futures_lite::future::or;
use log::Level;
use solder_base::dbus::{Body, Bus, Error, Message};
use solder_base::signal::{returning, sleep_until};

use super::group::{EntryGroup, GroupContent};
use super::{SERVER, new_owner, server_method};
use crate::announce::{Announcer, RETRY_DELAY};

/// The state of avahi once it has claimed its host name.
const RUNNING: u32 = 2;

/// The states of a group.
const ESTABLISHED: u32 = 2;
const COLLISION: u32 = 3;
const FAILURE: u32 = 4;

pub(super) struct AvahiSession<'a> {
    bus: &'a mut Bus,
    announcer: &'a Announcer,
    groups: BTreeMap<GroupContent, EntryGroup>,
    /// The content whose rejection has been logged.
    rejected: BTreeSet<GroupContent>,
    retry_at: Option<Instant>,
}

impl<'a> AvahiSession<'a> {
    pub(super) fn new(bus: &'a mut Bus, announcer: &'a Announcer) -> AvahiSession<'a> {
        AvahiSession {
            bus,
            announcer,
            groups: BTreeMap::new(),
            rejected: BTreeSet::new(),
            retry_at: None,
        }
    }

    /// Publishes until avahi exits. Fails if avahi is unreachable or rejects the member.
    pub(super) async fn run(mut self) -> Result<(), Error> {
        let result = self.follow_changes().await;
        if let Err(Error::Remote { .. }) = result {
            // Leftover records would conflict with those of the built-in responder.
            self.free_except(&BTreeSet::new()).await?;
        }
        result
    }

    async fn follow_changes(&mut self) -> Result<(), Error> {
        self.update().await?;

        loop {
            let outdated = or(self.announcer.changed(), sleep_until(self.retry_at));
            let signal = async { self.bus.next_signal().await.map(Some) };

            match or(signal, returning(outdated, Ok(None))).await? {
                None => self.update().await?,
                Some(signal) if new_owner(&signal).is_some() => return Ok(()),
                Some(signal) if signal.name != "StateChanged" => {}
                Some(signal) if signal.interface == SERVER => {
                    // The records must point to avahi's new host name.
                    self.free_except(&BTreeSet::new()).await?;
                    self.update().await?;
                }
                Some(signal) => self.handle_group_state(&signal).await?,
            }
        }
    }

    /// Frees the groups that are no longer wanted, and adds the missing groups.
    async fn update(&mut self) -> Result<(), Error> {
        let wanted = wanted_content(self.announcer);
        self.retry_at = None;
        self.rejected.retain(|content| wanted.contains(content));
        self.free_except(&wanted).await?;

        let state = self.bus.call(server_method("GetState"), Body::default()).await?;
        if state.body().u32()? != RUNNING {
            return Ok(());
        }

        for content in wanted {
            if !self.groups.contains_key(&content)
                && let Err(error) = self.add(&content).await
            {
                self.handle_failure(content, error).await?;
            }
        }
        Ok(())
    }

    async fn add(&mut self, content: &GroupContent) -> Result<(), Error> {
        let group = EntryGroup::create(self.bus, content.name()).await?;
        let group = self.groups.entry(content.clone()).or_insert(group);
        group.commit(self.bus, content).await
    }

    async fn free_except(&mut self, wanted: &BTreeSet<GroupContent>) -> Result<(), Error> {
        for (content, group) in mem::take(&mut self.groups) {
            if wanted.contains(&content) {
                self.groups.insert(content, group);
            } else {
                group.free(self.bus).await?;
            }
        }
        Ok(())
    }

    async fn handle_group_state(&mut self, signal: &Message) -> Result<(), Error> {
        let found = self.groups.iter_mut().find(|(_, group)| group.path == signal.path);
        let Some((content, group)) = found else { return Ok(()) };

        let mut body = signal.body();
        let result = match body.u32()? {
            ESTABLISHED if content.is_member() => {
                let text =
                    format!("announcing this board by mDNS as {:?} through avahi", group.name);
                self.announcer.log(Level::Info, text);
                Ok(())
            }
            COLLISION if matches!(content, GroupContent::Service(_)) => {
                group.rename(self.bus).await?;
                group.commit(self.bus, content).await
            }
            COLLISION | FAILURE => Err(Error::Remote { name: String::new(), text: body.text()? }),
            _ => Ok(()),
        };

        let Err(error) = result else { return Ok(()) };
        let content = content.clone();
        self.handle_failure(content, error).await
    }

    /// Schedules a retry of rejected content. A rejected member ends the session instead, because
    /// the cluster may depend on the built-in responder announcing it.
    async fn handle_failure(&mut self, content: GroupContent, error: Error) -> Result<(), Error> {
        let text = match error {
            Error::Remote { text, .. } if !content.is_member() => text,
            error => return Err(error),
        };

        if let Some(group) = self.groups.remove(&content) {
            group.free(self.bus).await?;
        }
        if !self.rejected.contains(&content) {
            log::warn!("avahi rejected the announcement of {:?}: {text}", content.name());
            self.rejected.insert(content);
        }

        self.retry_at = Some(Instant::now() + RETRY_DELAY);
        Ok(())
    }
}

fn wanted_content(announcer: &Announcer) -> BTreeSet<GroupContent> {
    let mut wanted = BTreeSet::new();
    if let Some(member) = announcer.member() {
        wanted.insert(GroupContent::Service(member));
    }

    let records = announcer.records();
    if records.is_empty() {
        return wanted;
    }

    wanted.extend(records.services.iter().cloned().map(GroupContent::Service));
    for shared in &records.names {
        let networks = records.networks.iter();
        let addresses =
            networks.map(|network| (network.interface, shared.address_on(network))).collect();
        wanted.insert(GroupContent::Name { name: shared.name.clone(), addresses });
    }
    wanted
}
