//! One connection to a broker. It uses MQTT 3.1.1, which all brokers support.
//!
//! The protocol library does no I/O. It returns events (send this packet, set this timer, a packet
//! has arrived), which `handle_events` executes. There is no background task: the session reads and
//! sends pings only while a caller drives it with `next_input` and `handle_input`, or waits in a
//! method that does so.
//!
//! Besides keeping the connection alive, pings serve to find the end of the retained messages
//! (`read_retained`) and to bound the age of commands and sensor values (`PROBE_INTERVAL`).

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::{Duration, Instant};
use std::{mem, slice};

use async_io::Async;
use futures_lite::future::{or, yield_now};
use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _};
use mqtt_protocol_core::mqtt::Connection;
use mqtt_protocol_core::mqtt::common::Cursor;
use mqtt_protocol_core::mqtt::connection::{Event, TimerKind};
use mqtt_protocol_core::mqtt::packet::{
    GenericPacketTrait as _, Packet, Qos, SubEntry, SubOpts, v3_1_1,
};
use mqtt_protocol_core::mqtt::result_code::{ConnectReturnCode, SubackReturnCode};
use mqtt_protocol_core::mqtt::role::Client;
use solder_base::blocking::unblock;
use solder_base::signal::{returning, sleep_until, within};

use super::discovery::CONFIG_FILTER;
use super::error::SessionError;
use super::protocol::{new_connection, receive_packet};
use super::reconciler::{Message, OFFLINE};
use super::transport::{self, Transport, TransportError};
use super::truncator::Truncator;
use super::{Broker, Login};

/// The keep-alive interval. A broker that is silent for one and a half intervals is considered
/// down.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// MQTT 3.1.1 has no timestamps, but TCP keeps order. So a message cannot be older than the last
/// ping that was answered before it. The publisher and the subscriber ping this often to know the
/// age of messages.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The size of one read from the socket. The protocol library joins the parts of longer packets.
const READ_BUFFER_BYTES: usize = 4096;

/// If no retained message arrives for this long, the broker is assumed to have sent them all.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// The time limit for reading retained messages. Messages that arrive later are still processed.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct BrokerSession {
    stream: Transport,
    connection: Connection<Client>,
    /// When to send the next ping.
    ping_at: Option<Instant>,
    /// When the response to a ping is overdue.
    pong_deadline: Option<Instant>,
    /// The broker has accepted the login.
    is_accepted: bool,
    /// When each unanswered ping was sent.
    pings_in_flight: VecDeque<Instant>,
    /// When the last answered ping was sent.
    last_acked_ping: Instant,
    responder: Option<Responder>,
    subscriber: Option<SubscriberState>,
    /// The received messages that the caller has not taken yet.
    received: Vec<IncomingMessage>,
}

/// Responds to the messages on one topic, whatever else the session is doing.
pub(super) struct Responder {
    pub(super) topic: String,
    pub(super) reply: Box<dyn Fn() -> Message>,
}

/// What only the session of the subscriber needs.
struct SubscriberState {
    truncator: Truncator,
    /// The filters of the subscriptions that the broker has not acknowledged, by packet ID.
    requested: BTreeMap<u16, Vec<String>>,
    /// Each acknowledged filter, and whether the broker has granted it.
    results: Vec<(String, bool)>,
}

/// The next event on the connection.
pub(super) enum SessionInput {
    /// Received bytes. Empty if the broker has closed the connection.
    Bytes(Vec<u8>),
    Timer(TimerKind),
}

pub(super) struct IncomingMessage {
    pub(super) topic: String,
    pub(super) payload: Vec<u8>,
    /// The broker sent this from its retained messages. Otherwise the message was just published.
    pub(super) is_retained: bool,
    /// The broker sent the message after this time.
    pub(super) not_before: Instant,
}

impl BrokerSession {
    /// Connects and logs in. The broker publishes `offline` to the topic `will` if the connection
    /// is lost.
    pub(super) async fn open(
        broker: &Broker,
        login: Option<&Login>,
        client: &str,
        will: Option<&str>,
    ) -> Result<BrokerSession, SessionError> {
        let stream = connect(broker).await?;
        stream.get_ref().set_nodelay(true).map_err(SessionError::Connect)?;
        let stream = transport::maybe_tls(stream, broker).await?;

        let mut connection = new_connection();
        connection.set_pingresp_recv_timeout(KEEP_ALIVE.as_millis() as u64 / 2);

        let mut session = BrokerSession {
            stream,
            connection,
            ping_at: None,
            pong_deadline: None,
            is_accepted: false,
            pings_in_flight: VecDeque::new(),
            last_acked_ping: Instant::now(),
            responder: None,
            subscriber: None,
            received: Vec::new(),
        };

        let packet = connect_packet(client, login, will)?;
        let events = session.connection.checked_send(packet);
        session.handle_events(events).await?;

        while !session.is_accepted {
            let input = session.next_input().await?;
            session.handle_input(input).await?;
        }
        Ok(session)
    }

    /// Makes this the session of the board that publishes: it responds to queries, and pings at
    /// `PROBE_INTERVAL`.
    pub(super) async fn set_responder(&mut self, responder: Responder) -> Result<(), SessionError> {
        self.subscribe(slice::from_ref(&responder.topic)).await?;
        self.responder = Some(responder);
        Ok(())
    }

    /// Makes this the session that reads the topics of devices: it shortens longer packets instead
    /// of failing, records the result of each subscription, and pings at `PROBE_INTERVAL`. Call
    /// this before the first subscription.
    pub(super) fn become_subscriber(&mut self, packet_bytes_max: usize) {
        self.subscriber = Some(SubscriberState {
            truncator: Truncator::new(packet_bytes_max),
            requested: BTreeMap::new(),
            results: Vec::new(),
        });
    }

    /// Takes the filters that the broker has granted (`true`) or rejected since the last call.
    pub(super) fn take_subscription_results(&mut self) -> Vec<(String, bool)> {
        self.subscriber.as_mut().map(|state| mem::take(&mut state.results)).unwrap_or_default()
    }

    /// Everything that the broker sent before this time has been received.
    pub(super) fn confirmed_at(&self) -> Instant {
        self.last_acked_ping
    }

    /// Ends the session without its last will.
    pub(super) async fn close(mut self) -> Result<(), SessionError> {
        let mut events = self.connection.checked_send(v3_1_1::Disconnect::new());

        // `handle_events` would report the request to close as a failure.
        events.retain(|event| !matches!(event, Event::RequestClose));
        self.handle_events(events).await
    }

    pub(super) async fn subscribe(&mut self, filters: &[String]) -> Result<(), SessionError> {
        let id = self.connection.acquire_packet_id()?;
        if let Some(subscriber) = &mut self.subscriber {
            subscriber.requested.insert(id, filters.to_vec());
        }

        let mut entries = Vec::new();
        for filter in filters {
            // At a higher QoS, brokers delay messages until earlier ones are acknowledged, so a
            // ping could overtake them.
            let options = SubOpts::new().set_qos(Qos::AtMostOnce);
            entries.push(SubEntry::new(filter.as_str(), options)?);
        }
        let subscribe = v3_1_1::Subscribe::builder().packet_id(id).entries(entries);

        let events = self.connection.checked_send(subscribe.build()?);
        self.handle_events(events).await
    }

    pub(super) async fn unsubscribe(&mut self, filters: &[String]) -> Result<(), SessionError> {
        let id = self.connection.acquire_packet_id()?;
        let entries = filters.iter().map(String::as_str);
        let unsubscribe = v3_1_1::Unsubscribe::builder().packet_id(id).entries(entries)?;

        let events = self.connection.checked_send(unsubscribe.build()?);
        self.handle_events(events).await
    }

    /// Subscribes to the filters, and passes messages to `on_message` until all retained messages
    /// have arrived.
    ///
    /// MQTT 3.1.1 does not mark the end of the retained messages. Most brokers respond in order, so
    /// the response to a ping follows those messages. Some brokers send retained messages from a
    /// separate task, so this also waits for a quiet period.
    pub(super) async fn read_retained(
        &mut self,
        filters: &[String],
        mut on_message: impl FnMut(IncomingMessage),
    ) -> Result<(), SessionError> {
        let deadline = Instant::now() + READ_TIMEOUT;

        // Subscribe to one filter at a time, because brokers drop messages if too many are queued
        // for one client.
        for filter in filters {
            self.subscribe(slice::from_ref(filter)).await?;
            self.ping_round_trip(deadline, &mut on_message).await?;
        }

        while Instant::now() < deadline {
            let mut is_quiet = true;
            let mut observe = |message: IncomingMessage| {
                if message.is_retained {
                    is_quiet = false;
                }
                on_message(message);
            };

            self.receive_until(Instant::now() + QUIET_PERIOD, &mut observe).await?;
            self.ping_round_trip(deadline, &mut observe).await?;
            if is_quiet {
                break;
            }
        }
        Ok(())
    }

    /// Sends a ping, and passes messages to `on_message` until the response or `deadline`.
    async fn ping_round_trip(
        &mut self,
        deadline: Instant,
        on_message: &mut impl FnMut(IncomingMessage),
    ) -> Result<(), SessionError> {
        let events = self.connection.checked_send(v3_1_1::Pingreq::new());
        self.handle_events(events).await?;

        loop {
            for message in self.take_received() {
                on_message(message);
            }
            if self.pings_in_flight.is_empty() {
                return Ok(());
            }

            let is_in_time = self.step(deadline).await?;
            if !is_in_time {
                return Ok(());
            }
        }
    }

    /// Passes all messages to `on_message` until `deadline`.
    pub(super) async fn receive_until(
        &mut self,
        deadline: Instant,
        mut on_message: impl FnMut(IncomingMessage),
    ) -> Result<(), SessionError> {
        while self.step(deadline).await? {
            for message in self.take_received() {
                on_message(message);
            }
        }
        Ok(())
    }

    /// Waits for a message that `select` accepts, and drops all others. Returns `None` on timeout.
    pub(super) async fn wait_for<T>(
        &mut self,
        deadline: Instant,
        select: impl Fn(IncomingMessage) -> Option<T>,
    ) -> Result<Option<T>, SessionError> {
        while self.step(deadline).await? {
            if let Some(found) = self.take_received().into_iter().find_map(&select) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Waits for one event and processes it. Returns false on timeout.
    async fn step(&mut self, deadline: Instant) -> Result<bool, SessionError> {
        let timeout = returning(sleep_until(Some(deadline)), Ok(None));
        let input = async { self.next_input().await.map(Some) };
        let Some(input) = or(input, timeout).await? else { return Ok(false) };

        self.handle_input(input).await?;
        Ok(true)
    }

    /// Takes the messages that have arrived since the last call.
    pub(super) fn take_received(&mut self) -> Vec<IncomingMessage> {
        mem::take(&mut self.received)
    }

    /// Sends the messages as retained messages.
    pub(super) async fn publish(&mut self, messages: &[Message]) -> Result<(), SessionError> {
        let is_retained = true;
        for message in messages {
            self.send(message, is_retained).await?;
        }
        Ok(())
    }

    pub(super) async fn send(
        &mut self,
        message: &Message,
        is_retained: bool,
    ) -> Result<(), SessionError> {
        let publish = v3_1_1::Publish::builder()
            .topic_name(message.topic.as_str())?
            .qos(Qos::AtMostOnce)
            .retain(is_retained)
            .payload(message.payload.as_bytes());

        let events = self.connection.checked_send(publish.build()?);
        self.handle_events(events).await
    }

    /// Waits for the next event without processing it. Cancel-safe.
    pub(super) async fn next_input(&mut self) -> Result<SessionInput, SessionError> {
        let timer = self.next_timer();

        // Input comes first below, but a flood of it must not keep pings from being sent.
        if let Some((ping_at, kind @ TimerKind::PingreqSend)) = timer
            && ping_at <= Instant::now()
        {
            return Ok(SessionInput::Timer(kind));
        }

        let due = async {
            let Some((deadline, kind)) = timer else { return pending().await };
            sleep_until(Some(deadline)).await;
            Ok(SessionInput::Timer(kind))
        };

        let mut buffer = [0; READ_BUFFER_BYTES];
        let read = async {
            // A busy broker always has more input, and a read then never waits.
            yield_now().await;
            let length = self.stream.read(&mut buffer).await.map_err(TransportError::from_io)?;
            Ok(SessionInput::Bytes(buffer[..length].to_vec()))
        };

        or(read, due).await
    }

    /// Returns the timer that expires first, with its deadline.
    fn next_timer(&self) -> Option<(Instant, TimerKind)> {
        let is_probing = self.responder.is_some() || self.subscriber.is_some();
        let ping_at = if is_probing && self.pings_in_flight.is_empty() {
            Some(self.last_acked_ping + PROBE_INTERVAL)
        } else {
            self.ping_at
        };

        if let Some(pong_deadline) = self.pong_deadline
            && ping_at.is_none_or(|ping_at| pong_deadline < ping_at)
        {
            return Some((pong_deadline, TimerKind::PingrespRecv));
        }
        ping_at.map(|ping_at| (ping_at, TimerKind::PingreqSend))
    }

    /// Processes an event from `next_input`. Any messages are then available from `take_received`.
    pub(super) async fn handle_input(&mut self, input: SessionInput) -> Result<(), SessionError> {
        match input {
            SessionInput::Bytes(bytes) if bytes.is_empty() => Err(SessionError::Closed),
            SessionInput::Bytes(bytes) => self.handle_bytes(&bytes).await,
            SessionInput::Timer(kind) => {
                self.set_timer(kind, None);
                let events = self.connection.notify_timer_fired(kind);
                self.handle_events(events).await
            }
        }
    }

    /// Passes received bytes to the protocol library, and responds to queries for the responder.
    async fn handle_bytes(&mut self, bytes: &[u8]) -> Result<(), SessionError> {
        let truncated = self.subscriber.as_mut().map(|state| state.truncator.filter(bytes));
        let bytes = truncated.as_deref().unwrap_or(bytes);

        let mut cursor = Cursor::new(bytes);
        while (cursor.position() as usize) < bytes.len() {
            let events = receive_packet(&mut self.connection, &mut cursor);
            self.handle_events(events).await?;
        }

        self.reply_to_queries().await
    }

    /// Removes the responder's queries from the received messages, and sends one reply for all.
    async fn reply_to_queries(&mut self) -> Result<(), SessionError> {
        let Some(responder) = &self.responder else { return Ok(()) };
        let is_query = |message: &IncomingMessage| message.topic == responder.topic;
        if !self.received.iter().any(is_query) {
            return Ok(());
        }
        self.received.retain(|message| !is_query(message));

        let reply = (responder.reply)();
        let is_retained = false;
        self.send(&reply, is_retained).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), SessionError> {
        let written = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };

        // A blocked write also blocks pings, so it needs its own timeout.
        match within(KEEP_ALIVE, written).await {
            Some(Ok(())) => Ok(()),
            Some(Err(error)) => Err(TransportError::from_io(error).into()),
            None => Err(SessionError::WriteTimeout(KEEP_ALIVE)),
        }
    }

    /// Executes the events that the protocol library has returned.
    async fn handle_events(&mut self, events: Vec<Event>) -> Result<(), SessionError> {
        for event in events {
            match event {
                Event::RequestSendPacket { packet, .. } => {
                    if matches!(packet, Packet::V3_1_1Pingreq(_)) {
                        self.pings_in_flight.push_back(Instant::now());
                    }
                    self.write(&packet.to_continuous_buffer()).await?;
                }
                Event::NotifyPacketReceived(packet) => self.handle_packet(&packet)?,
                Event::RequestTimerReset { kind, duration_ms } => {
                    self.set_timer(kind, Some(Instant::now() + Duration::from_millis(duration_ms)));
                }
                Event::RequestTimerCancel(kind) => self.set_timer(kind, None),
                Event::NotifyPacketIdReleased(_) => {}
                Event::NotifyError(error) => return Err(SessionError::Protocol(error)),
                Event::RequestClose => return Err(SessionError::Unresponsive),
            }
        }
        Ok(())
    }

    fn set_timer(&mut self, kind: TimerKind, at: Option<Instant>) {
        match kind {
            TimerKind::PingreqSend => self.ping_at = at,
            TimerKind::PingrespRecv => self.pong_deadline = at,
            TimerKind::PingreqRecv => {}
        }
    }

    fn handle_packet(&mut self, packet: &Packet) -> Result<(), SessionError> {
        match packet {
            Packet::V3_1_1Connack(ack) => match ack.return_code() {
                code if code.is_success() => self.is_accepted = true,
                ConnectReturnCode::BadUserNameOrPassword | ConnectReturnCode::NotAuthorized => {
                    return Err(SessionError::LoginRejected);
                }
                code => return Err(SessionError::ConnectionRejected(code)),
            },
            Packet::V3_1_1Suback(ack) => self.handle_suback(ack.packet_id(), &ack.return_codes()),
            Packet::V3_1_1Pingresp(_) => {
                if let Some(sent_at) = self.pings_in_flight.pop_front() {
                    self.last_acked_ping = sent_at;
                }
            }
            Packet::V3_1_1Publish(publish) => self.received.push(IncomingMessage {
                topic: publish.topic_name().to_owned(),
                payload: publish.payload().as_slice().to_vec(),
                is_retained: publish.retain(),
                not_before: self.last_acked_ping,
            }),
            _ => {}
        }
        Ok(())
    }

    fn handle_suback(&mut self, id: u16, codes: &[SubackReturnCode]) {
        if let Some(subscriber) = &mut self.subscriber {
            let filters = subscriber.requested.remove(&id).unwrap_or_default();
            let granted = codes.iter().map(|code| *code != SubackReturnCode::Failure);
            subscriber.results.extend(filters.into_iter().zip(granted));
        } else if codes.contains(&SubackReturnCode::Failure) {
            log::warn!(
                "the broker does not let the user in `mqtt` read all of Solder's topics. Commands \
                 may be lost, and removed devices stay on the broker. Allow solder/# and \
                 {CONFIG_FILTER}"
            );
        }
    }
}

fn connect_packet(
    client: &str,
    login: Option<&Login>,
    will: Option<&str>,
) -> Result<v3_1_1::Connect, SessionError> {
    let mut builder = v3_1_1::Connect::builder()
        .client_id(client)?
        .clean_session(true)
        .keep_alive(KEEP_ALIVE.as_secs() as u16);

    if let Some(will) = will {
        let is_retained = true;
        builder = builder.will_message(will, OFFLINE, Qos::AtLeastOnce, is_retained)?;
    }
    if let Some(login) = login {
        builder =
            builder.user_name(login.user.as_str())?.password(login.password.expose().as_str())?;
    }

    Ok(builder.build()?)
}

/// Tries the broker's addresses in order until one accepts a TCP connection.
async fn connect(broker: &Broker) -> Result<Async<TcpStream>, SessionError> {
    let host_and_port = (broker.host.clone(), broker.port);
    let resolved = unblock(move || host_and_port.to_socket_addrs()).await;

    let mut last_error = SessionError::NoAddress { host: broker.host.as_str().into() };
    for address in resolved.map_err(SessionError::Connect)? {
        match Async::<TcpStream>::connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = SessionError::Connect(error),
        }
    }
    Err(last_error)
}
