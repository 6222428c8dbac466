//! The publisher's main loop. It claims the topics, reads and corrects the retained messages, and then publishes
//! changes and receives commands.

use std::{future::pending, pin::pin, rc::Rc, time::Duration};

use async_io::Timer;
use futures_lite::future::or;
use smol::LocalExecutor;
use solder_base::signal::{returning, within};
use solder_client::rpc::conditions::MQTT_NOT_RUNNING;
use solder_control::device::{Action, Changed, DeviceName};
use solder_node::member::Cluster;

use super::{
    Broker,
    claim::Claim,
    commands::Commands,
    discovery::CONFIGS,
    election::{self, Verdict},
    publication::{Message, OFFLINE, ONLINE, Publication},
    session::{Input, LOGIN_REFUSED, Received, Responder, Session},
    topics::{Part, Topic, Topics},
};
use crate::devices::{Follower, View};

/// How long a session waits for a quorum before it treats this server as cut off.
const MAJORITY: Duration = Duration::from_secs(2);

/// The time limit for connecting and logging in to the broker.
const CONNECT: Duration = Duration::from_secs(10);

/// The topic on which Home Assistant announces that it has started.
const BIRTH: &str = "homeassistant/status";

/// The maximum number of commands that are queued while retained messages are read.
const COMMANDS_MAX: usize = 256;

/// A command that may be older than this is dropped. It includes the two seconds between pings.
const COMMAND_AGE_MAX: Duration = Duration::from_secs(5);

/// The pause between attempts to reach a quorum.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct Publisher {
    view: View,
    broker: Broker,
    /// See `prefix_claim::hardware_id`.
    hardware: String,
    /// The index in `Broker::logins` of the credentials that the broker has accepted.
    login: usize,
    follower: Follower,
    commands: Commands,
    publication: Publication,
}

enum Event {
    Changed(Changed),
    Input(Input),
    Majority,
}

/// The action that a message from the broker requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Next {
    Nothing,
    /// Correct the retained messages, because one of them arrived late.
    Correct,
    /// Read all retained messages again. Either another publisher has disconnected, and its last messages may be wrong.
    /// Or Home Assistant has started, and it removes the configs of devices that a user deleted there.
    ReadAgain,
}

impl Publisher {
    pub(super) fn new(
        view: View,
        broker: Broker,
        hardware: String,
        executor: Rc<LocalExecutor<'static>>,
    ) -> Publisher {
        Publisher {
            broker,
            hardware,
            login: 0,
            follower: view.follow(),
            commands: Commands::new(view.clone(), executor),
            publication: Publication::new(Topics::new("")),
            view,
        }
    }

    /// Publishes until the connection ends. `Ok` means that the claim has changed, and the caller should reconnect.
    pub(super) async fn serve(&mut self) -> Result<(), String> {
        let cluster = self.view.cluster().clone();
        let claim = Claim::of_cluster(&cluster, &self.hardware).await.map_err(|error| error.to_string())?;
        let topics = Topics::new(&claim.prefix);
        if *self.publication.topics() != topics {
            self.publication = Publication::new(topics.clone());
        }
        let mut session = self.connect(&client_id(&format!("{:016x}", fastrand::u64(..))), None).await?;
        if !claim.establish(&mut session, &topics).await? {
            let next = claim.next();
            log::warn!(
                "another cluster publishes at {:?} below {}/, as the retained message {} says: this one uses {}/ from now on",
                self.broker,
                claim.prefix,
                topics.cluster(),
                next.prefix
            );
            next.keep(&cluster).await.map_err(|error| error.to_string())?;
            return session.close().await;
        }
        cluster.clear(MQTT_NOT_RUNNING);
        let verdict = election::stand_by(&mut session, &cluster, &topics).await?;
        session.close().await?;
        // Another board may have changed the claim while this one stood by.
        if Claim::of_cluster(&cluster, &self.hardware).await.map_err(|error| error.to_string())? != claim {
            return Ok(());
        }
        if let Verdict::Copy(board) = verdict {
            log::warn!(
                "MQTT: {board:?} publishes with a copy of this board's data. This board takes a new identity at the broker"
            );
            return Claim::new().keep(&cluster).await.map_err(|error| error.to_string());
        }
        let mut session = self.connect(&client_id(&claim.mark), Some(&topics.bridge())).await?;
        let (own, own_topics) = (cluster.clone(), topics.clone());
        let reply = Box::new(move || election::reply(&own, &own_topics));
        session.respond(Responder { topic: topics.publisher_query(), reply }).await?;
        log::info!("devices are published at {:?}, below {}/", self.broker, claim.prefix);
        session.subscribe(&[topics.cluster(), topics.bridge(), topics.commands(), BIRTH.to_owned()]).await?;
        loop {
            self.read(&mut session, &claim).await?;
            let is_certain = within(MAJORITY, majority(&cluster)).await.is_some();
            self.correct(&mut session, is_certain).await?;
            session.publish(&self.publication.remove_again()).await?;
            session.publish(&[online(&topics)]).await?;
            self.publish(&mut session, &claim, is_certain).await?;
        }
    }

    async fn connect(&mut self, client: &str, will: Option<&str>) -> Result<Session, String> {
        let logins = self.broker.logins();
        for _ in 0..logins.len().max(1) {
            let login = logins.get(self.login);
            let opening = Session::open(&self.broker, login, client, will);
            match within(CONNECT, opening).await.ok_or("no answer in 10 s")? {
                Err(error) if error == LOGIN_REFUSED => self.login = (self.login + 1) % logins.len().max(1),
                opened => return opened,
            }
        }
        Err(LOGIN_REFUSED.to_owned())
    }

    /// Reads all retained messages. Commands that arrive meanwhile are handled afterwards.
    async fn read(&mut self, session: &mut Session, claim: &Claim) -> Result<(), String> {
        let topics = self.publication.topics().clone();
        let filters: Vec<String> = topics.retained().into_iter().chain([CONFIGS.to_owned()]).collect();
        self.publication.begin_anew();
        let mut later = Vec::new();
        let hear = |received: Received| match topics.read(&received.topic) {
            Some(Topic::Device(_, Part::Set)) if later.len() < COMMANDS_MAX => later.push(received),
            None if received.topic == topics.cluster() && later.len() < COMMANDS_MAX => later.push(received),
            // Another board has just published to this topic, so its retained value is uncertain.
            _ if !received.is_retained => self.publication.learn(&received.topic, b""),
            _ => self.publication.learn(&received.topic, &received.text),
        };
        session.read(&filters, hear).await?;
        // The broker would send back every message of this board.
        session.unsubscribe(&filters).await?;
        later.iter().try_for_each(|received| self.hear(claim, received).map(drop))
    }

    /// Corrects the retained messages. `is_certain` means that this server has applied all of the cluster's changes.
    async fn correct(&mut self, session: &mut Session, is_certain: bool) -> Result<(), String> {
        let house = self.view.look().await.map_err(|error| error.to_string())?;
        self.follower.take();
        let messages = self.publication.correct(&house, is_certain);
        session.publish(&messages).await
    }

    /// Publishes changes and executes commands, until the retained messages must be read again.
    async fn publish(
        &mut self,
        session: &mut Session,
        claim: &Claim,
        is_certain: bool,
    ) -> Result<(), String> {
        let cluster = self.view.cluster().clone();
        let mut majority =
            pin!(async { if is_certain { pending().await } else { majority(&cluster).await } });
        loop {
            let changed = async { Ok(Event::Changed(self.follower.changed().await)) };
            let input = async { session.input().await.map(Event::Input) };
            let majority = returning(majority.as_mut(), Ok(Event::Majority));
            match or(input, or(changed, majority)).await? {
                Event::Changed(changed) => {
                    let house = self.follower.house();
                    let messages = house.map(|house| self.publication.update(&house, &changed));
                    session.publish(&messages.unwrap_or_default()).await?;
                }
                Event::Input(input) => {
                    session.take(input).await?;
                    let mut next = Next::Nothing;
                    for received in session.received() {
                        next = next.max(self.hear(claim, &received)?);
                    }
                    match next {
                        Next::Nothing => {}
                        Next::Correct => self.correct(session, is_certain).await?,
                        Next::ReadAgain => {
                            return session.publish(&[online(self.publication.topics())]).await;
                        }
                    }
                }
                Event::Majority => return Ok(()),
            }
        }
    }

    fn hear(&mut self, claim: &Claim, received: &Received) -> Result<Next, String> {
        let Received { topic, text, is_retained, not_before } = received;
        let topics = self.publication.topics();
        if *topic == topics.cluster() && claim.is_foreign(text) {
            return Err(format!("another cluster has begun to publish below {}/", claim.prefix));
        }
        let is_publisher_lost = *topic == topics.bridge() && text == OFFLINE.as_bytes();
        let has_home_assistant_started = topic == BIRTH && text == ONLINE.as_bytes();
        let is_of_devices = *topic != topics.bridge() && *topic != topics.cluster() && topic != BIRTH;
        Ok(match topics.read(topic) {
            Some(Topic::Device(device, Part::Set)) => {
                // Ignore a retained command, because it may be arbitrarily old.
                if !is_retained {
                    self.command(device, text, not_before.elapsed());
                }
                Next::Nothing
            }
            _ if !is_retained && (is_publisher_lost || has_home_assistant_started) => Next::ReadAgain,
            _ if *is_retained && is_of_devices => {
                self.publication.learn(topic, text);
                Next::Correct
            }
            _ => Next::Nothing,
        })
    }

    fn command(&mut self, device: DeviceName, text: &[u8], age_max: Duration) {
        match Action::parse(&String::from_utf8_lossy(text)) {
            Ok(_) if age_max > COMMAND_AGE_MAX => {
                log::warn!(
                    "dropping an MQTT command for {device}: the connection to the broker stalled for {} s",
                    age_max.as_secs()
                );
            }
            Ok(action) => self.commands.begin(device, action),
            Err(error) => log::warn!("a command by MQTT for {device} is ignored: {error}"),
        }
    }
}

/// Brokers need not accept more than 23 characters.
fn client_id(mark: &str) -> String {
    format!("solder-{mark}")
}

fn online(topics: &Topics) -> Message {
    Message { topic: topics.bridge(), text: ONLINE.to_owned() }
}

/// Waits until this server has a quorum and has applied all of the cluster's changes.
async fn majority(cluster: &Cluster) {
    while !cluster.is_current() || cluster.read_barrier().await.is_err() {
        Timer::after(RETRY).await;
    }
}
