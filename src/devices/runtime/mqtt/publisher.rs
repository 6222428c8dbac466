//! The publisher's main loop. It claims the topics, reads and corrects the retained messages, and
//! then publishes changes and receives commands.
//!
//! Each call of `serve` goes through these steps:
//!
//! 1. Connect with a random client ID, and check the *claim*: the topic prefix that this cluster
//!    uses, with the cluster's owner ID. If another cluster owns the prefix, store the next prefix
//!    and start again.
//! 2. Stand by for as long as another board of this cluster publishes (see `election`).
//! 3. Reconnect with the client ID that the cluster shares. The last will sets the `bridge` topic
//!    to `offline`.
//! 4. Read and correct the retained messages, then publish changes. Repeat this step on
//!    `FollowUp::ReadAgain`, and when a missing quorum returns, because only then may unknown
//!    devices be removed.

use std::future::pending;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use smol::LocalExecutor;
use solder_base::signal::{returning, within};
use solder_base::types::Error;
use solder_client::rpc::conditions::MQTT_NOT_RUNNING;
use solder_device_logic::ChangeSet;
use solder_member::Cluster;

use super::Broker;
use super::commands::CommandTasks;
use super::connector::Connector;
use super::discovery::CONFIG_FILTER;
use super::election::{self, StandbyEnd};
use super::error::SessionError;
use super::prefix_claim::PrefixClaim;
use super::reconciler::{Message, OFFLINE, ONLINE, Reconciler};
use super::session::{BrokerSession, IncomingMessage, Responder, SessionInput};
use super::topics::{Topic, TopicPart, Topics};
use crate::{Subscription, View};

/// The topic on which Home Assistant announces that it has started.
const BIRTH_TOPIC: &str = "homeassistant/status";

/// The pause between attempts to reach a quorum.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct MqttPublisher {
    view: View,
    connector: Connector,
    /// Identifies this machine and its data directory, to detect a copied SD card.
    hardware_id: String,
    /// The claim that was last read from the store.
    claim: Option<PrefixClaim>,
    subscription: Subscription,
    commands: CommandTasks,
    reconciler: Reconciler,
}

enum PublisherEvent {
    Changed(ChangeSet),
    Input(SessionInput),
    Quorum,
}

/// The action that a message from the broker requires. For several messages, the last variant in
/// this list wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FollowUp {
    Nothing,
    /// Correct the retained messages, because one of them arrived late.
    Reconcile,
    /// Read all retained messages again. Either another publisher has disconnected, and its last
    /// messages may be wrong. Or Home Assistant has started, and it removes the configs of devices
    /// that a user deleted there.
    ReadAgain,
}

impl MqttPublisher {
    pub(super) fn new(
        view: View,
        broker: Broker,
        hardware_id: String,
        executor: Rc<LocalExecutor<'static>>,
    ) -> MqttPublisher {
        MqttPublisher {
            connector: Connector::new(broker),
            hardware_id,
            claim: None,
            subscription: view.subscribe(),
            commands: CommandTasks::new(view.clone(), executor),
            reconciler: Reconciler::new(Topics::new("")),
            view,
        }
    }

    /// Publishes until the connection ends. `Ok` means that the claim has changed, and the caller
    /// should reconnect.
    pub(super) async fn serve(&mut self) -> Result<(), SessionError> {
        let cluster = self.view.cluster().clone();
        let claim = self.load_claim().await?;
        let topics = Topics::new(&claim.prefix);
        if *self.reconciler.topics() != topics {
            self.reconciler = Reconciler::new(topics.clone());
        }

        let should_take_over = self.stand_by(&claim, &topics).await?;
        if !should_take_over {
            return Ok(());
        }

        let mut session = self.take_over(&claim, &topics).await?;
        loop {
            self.read_retained(&mut session, &claim).await?;

            let is_complete =
                within(cluster.call_timeouts().quorum, quorum(&cluster)).await.is_some();
            self.reconcile(&mut session, is_complete).await?;
            self.repeat_removals(&mut session).await?;
            session.publish(&[online(&topics)]).await?;

            self.publish_changes(&mut session, &claim, is_complete).await?;
        }
    }

    /// Checks the claim at the broker, and waits while another board publishes. Returns true if
    /// this board should take over, and false if the claim has changed.
    async fn stand_by(
        &mut self,
        claim: &PrefixClaim,
        topics: &Topics,
    ) -> Result<bool, SessionError> {
        let cluster = self.view.cluster().clone();
        let mut session = self.connector.connect_with_random_id().await?;

        let owns_prefix = claim.try_acquire(&mut session, topics).await?;
        if !owns_prefix {
            self.move_to_next_prefix(claim, topics).await?;
            session.close().await?;
            return Ok(false);
        }

        cluster.clear(MQTT_NOT_RUNNING);
        let standby_end = election::stand_by(&mut session, &cluster, topics).await?;
        session.close().await?;

        // Another board may have changed the claim while this one stood by.
        let current_claim = self.load_claim().await?;
        if current_claim != *claim {
            return Ok(false);
        }

        match standby_end {
            StandbyEnd::TakeOver => Ok(true),
            StandbyEnd::ClonedBoard(board) => {
                log::warn!(
                    "MQTT: {board:?} publishes with a copy of this board's data. This board takes \
                     a new identity at the broker"
                );
                PrefixClaim::generate().save(&cluster).await?;
                Ok(false)
            }
        }
    }

    async fn move_to_next_prefix(
        &self,
        claim: &PrefixClaim,
        topics: &Topics,
    ) -> Result<(), SessionError> {
        let next = claim.with_next_prefix();
        log::warn!(
            "another cluster publishes to {:?} under {}/, according to the retained message {}. \
             This cluster now uses {}/",
            self.connector.broker,
            claim.prefix,
            topics.owner(),
            next.prefix
        );

        next.save(self.view.cluster()).await?;
        Ok(())
    }

    /// Connects with the cluster's shared client ID, which disconnects any previous publisher.
    async fn take_over(
        &mut self,
        claim: &PrefixClaim,
        topics: &Topics,
    ) -> Result<BrokerSession, SessionError> {
        let mut session = self.connector.connect(&claim.owner_id, Some(&topics.bridge())).await?;

        let cluster = self.view.cluster().clone();
        let reply_topics = topics.clone();
        let reply = Box::new(move || election::reply(&cluster, &reply_topics));
        session.set_responder(Responder { topic: topics.publisher_query(), reply }).await?;
        log::info!("publishing devices to {} under {}/", self.connector.broker.url(), claim.prefix);

        let filters =
            [topics.owner(), topics.bridge(), topics.command_filter(), BIRTH_TOPIC.to_owned()];
        session.subscribe(&filters).await?;
        Ok(session)
    }

    /// Returns the last claim while the store is damaged or being copied.
    async fn load_claim(&mut self) -> Result<PrefixClaim, SessionError> {
        match PrefixClaim::load_or_create(self.view.cluster(), &self.hardware_id).await {
            Ok(claim) => Ok(self.claim.insert(claim).clone()),
            Err(error @ (Error::Corrupt | Error::NotReady)) => {
                Ok(self.claim.clone().ok_or(error)?)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Reads all retained messages. Commands that arrive in the meantime do not wait for that.
    async fn read_retained(
        &mut self,
        session: &mut BrokerSession,
        claim: &PrefixClaim,
    ) -> Result<(), SessionError> {
        let topics = self.reconciler.topics().clone();
        let mut filters = topics.retained_filters();
        filters.push(CONFIG_FILTER.to_owned());
        self.reconciler.clear_retained();

        let mut is_prefix_taken = false;
        let on_message = |message: IncomingMessage| {
            if message.topic == topics.owner() {
                is_prefix_taken |= claim.is_other_owner(&message.payload);
            } else if let Some(Topic::Device(device, TopicPart::Set)) = topics.parse(&message.topic)
            {
                if !is_prefix_taken {
                    self.commands.receive(
                        device,
                        &message,
                        self.subscription.registry().as_deref(),
                    );
                }
            } else if message.is_retained {
                self.reconciler.record_retained(&message.topic, &message.payload);
            } else {
                // Another board has just published to this topic, so its retained value is
                // uncertain. Record it as absent.
                self.reconciler.record_retained(&message.topic, b"");
            }
        };
        session.read_retained(&filters, on_message).await?;

        // The broker would send back every message of this board.
        session.unsubscribe(&filters).await?;

        if is_prefix_taken {
            return Err(SessionError::PrefixTaken { prefix: claim.prefix.clone() });
        }
        Ok(())
    }

    /// Corrects the retained messages. `is_complete` means that this server has applied all of the
    /// cluster's changes.
    async fn reconcile(
        &mut self,
        session: &mut BrokerSession,
        is_complete: bool,
    ) -> Result<(), SessionError> {
        // The read covers the changes so far. Changes that arrive during the read must stay queued.
        self.subscription.take_changes();
        let registry = match self.view.read_stale().await {
            Ok(registry) => registry,
            Err(error) => self.subscription.registry().as_deref().cloned().ok_or(error)?,
        };

        let messages = self.reconciler.reconcile(&registry, is_complete);
        session.publish(&messages).await
    }

    /// Sends recent removals again, in case Home Assistant has missed them.
    async fn repeat_removals(&mut self, session: &mut BrokerSession) -> Result<(), SessionError> {
        let messages = self.reconciler.repeat_removals();
        session.publish(&messages).await
    }

    /// Publishes changes and executes commands, until the retained messages must be read again.
    async fn publish_changes(
        &mut self,
        session: &mut BrokerSession,
        claim: &PrefixClaim,
        is_complete: bool,
    ) -> Result<(), SessionError> {
        let cluster = self.view.cluster().clone();
        let mut quorum_returned =
            pin!(async { if is_complete { pending().await } else { quorum(&cluster).await } });

        loop {
            let changed = async { Ok(PublisherEvent::Changed(self.subscription.changed().await)) };
            let input = async { session.next_input().await.map(PublisherEvent::Input) };
            let quorum_event = returning(quorum_returned.as_mut(), Ok(PublisherEvent::Quorum));

            match or(input, or(changed, quorum_event)).await? {
                PublisherEvent::Changed(changed) => {
                    let messages = self.messages_for(&changed);
                    session.publish(&messages).await?;
                }
                PublisherEvent::Input(input) => {
                    session.handle_input(input).await?;
                    match self.handle_received(session, claim)? {
                        FollowUp::Nothing => {}
                        FollowUp::Reconcile => self.reconcile(session, is_complete).await?,
                        FollowUp::ReadAgain => {
                            return session.publish(&[online(self.reconciler.topics())]).await;
                        }
                    }
                }
                PublisherEvent::Quorum => return Ok(()),
            }
        }
    }

    /// Returns the messages that publish these changes of devices and boards.
    fn messages_for(&mut self, changed: &ChangeSet) -> Vec<Message> {
        match self.subscription.registry() {
            Some(registry) => self.reconciler.update(&registry, changed),
            None => Vec::new(),
        }
    }

    /// Handles the messages that have arrived, and returns the follow-up that covers them all.
    fn handle_received(
        &mut self,
        session: &mut BrokerSession,
        claim: &PrefixClaim,
    ) -> Result<FollowUp, SessionError> {
        let mut combined = FollowUp::Nothing;
        for message in session.take_received() {
            let follow_up = self.handle_message(claim, &message)?;
            combined = combined.max(follow_up);
        }
        Ok(combined)
    }

    /// Handles one message from the broker. The first rule that matches applies:
    ///
    /// - Another cluster has taken the prefix: the session ends with an error.
    /// - A command starts executing, unless it is retained.
    /// - Another publisher has just disconnected, or Home Assistant has just started: read
    ///   everything again.
    /// - A retained message about a device or board has arrived late: record it, and correct it.
    fn handle_message(
        &mut self,
        claim: &PrefixClaim,
        message: &IncomingMessage,
    ) -> Result<FollowUp, SessionError> {
        let IncomingMessage { topic, payload, is_retained, .. } = message;
        let topics = self.reconciler.topics();
        if *topic == topics.owner() && claim.is_other_owner(payload) {
            return Err(SessionError::PrefixTaken { prefix: claim.prefix.clone() });
        }

        if let Some(Topic::Device(device, TopicPart::Set)) = topics.parse(topic) {
            self.commands.receive(device, message, self.subscription.registry().as_deref());
            return Ok(FollowUp::Nothing);
        }

        let is_publisher_lost = *topic == topics.bridge() && payload == OFFLINE.as_bytes();
        let has_home_assistant_started = topic == BIRTH_TOPIC && payload == ONLINE.as_bytes();
        if !is_retained && (is_publisher_lost || has_home_assistant_started) {
            return Ok(FollowUp::ReadAgain);
        }

        let is_device_topic =
            *topic != topics.bridge() && *topic != topics.owner() && topic != BIRTH_TOPIC;
        if *is_retained && is_device_topic {
            self.reconciler.record_retained(topic, payload);
            return Ok(FollowUp::Reconcile);
        }

        Ok(FollowUp::Nothing)
    }
}

/// Returns the message that says that a publisher is connected.
fn online(topics: &Topics) -> Message {
    Message { topic: topics.bridge(), payload: ONLINE.to_owned() }
}

/// Waits until this server has a quorum and has applied all of the cluster's changes.
async fn quorum(cluster: &Cluster) {
    while !cluster.is_current() || cluster.read_barrier().await.is_err() {
        Timer::after(RETRY_INTERVAL).await;
    }
}
