//! One connection to a broker. It uses MQTT 3.1.1, which all brokers support.

use std::{
    collections::VecDeque,
    net::TcpStream,
    time::{Duration, Instant},
};

use async_io::Async;
use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _, future::or};
use mqtt_protocol_core::mqtt::{
    Connection, Version,
    common::Cursor,
    connection::{ConnectionOptions, Event, TimerKind},
    packet::{GenericPacketTrait as _, Packet, Qos, SubEntry, SubOpts, v3_1_1},
    result_code::{ConnectReturnCode, SubackReturnCode},
    role::Client,
};
use solder_base::signal::{moment, returning, within};

use super::{
    Broker,
    discovery::CONFIGS,
    publication::{Message, OFFLINE},
    wire::{self, Wire},
};

/// The keep-alive interval. A broker that is silent for one and a half intervals is considered down.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// MQTT 3.1.1 has no timestamps, but TCP keeps order. So a message cannot be older than the last ping that was answered
/// before it. The publisher pings this often to know the age of commands.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

pub(super) const LOGIN_REFUSED: &str = "the broker refuses the user and password in `mqtt`";

/// The largest message that is read: the config of a board with 1000 devices.
const MESSAGE_BYTES_MAX: u32 = 2 << 20;

/// If no retained message arrives for this long, the broker is assumed to have sent them all.
const QUIET: Duration = Duration::from_millis(300);

/// The time limit for reading retained messages. Messages that arrive later are still processed.
const READ: Duration = Duration::from_secs(30);

pub(super) struct Session {
    stream: Wire,
    connection: Connection<Client>,
    /// When to send the next ping.
    ping: Option<Instant>,
    /// When the response to a ping is overdue.
    pong: Option<Instant>,
    is_accepted: bool,
    /// When each unanswered ping was sent.
    pings: VecDeque<Instant>,
    /// When the last answered ping was sent.
    confirmed: Instant,
    responder: Option<Responder>,
    /// The received messages that the caller has not taken yet.
    received: Vec<Received>,
}

/// Answers the messages on one topic, whatever else the session is doing.
pub(super) struct Responder {
    pub(super) topic: String,
    pub(super) reply: Box<dyn Fn() -> Message>,
}

/// The next event on the connection.
pub(super) enum Input {
    /// Received bytes. Empty if the broker has closed the connection.
    Bytes(Vec<u8>),
    Due(TimerKind),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Received {
    pub(super) topic: String,
    pub(super) text: Vec<u8>,
    /// The broker sent this from its retained messages. Otherwise the message was just published.
    pub(super) is_retained: bool,
    /// The broker sent the message after this time.
    pub(super) not_before: Instant,
}

impl Session {
    /// Connects and logs in. The broker publishes `offline` to the topic `will` if the connection is lost. The error is
    /// `LOGIN_REFUSED` or another message for the user.
    pub(super) async fn open(
        broker: &Broker,
        login: Option<&(String, String)>,
        client: &str,
        will: Option<&str>,
    ) -> Result<Session, String> {
        let stream = connect(broker).await?;
        stream.get_ref().set_nodelay(true).map_err(told)?;
        let stream = wire::secure(stream, broker).await?;
        let options = ConnectionOptions::new().maximum_packet_size_recv(MESSAGE_BYTES_MAX);
        let mut connection = Connection::<Client>::with_options(Version::V3_1_1, options);
        connection.set_auto_pub_response(true);
        connection.set_pingresp_recv_timeout(KEEP_ALIVE.as_millis() as u64 / 2);
        let mut session = Session {
            stream,
            connection,
            ping: None,
            pong: None,
            is_accepted: false,
            pings: VecDeque::new(),
            confirmed: Instant::now(),
            responder: None,
            received: Vec::new(),
        };
        let mut connect = v3_1_1::Connect::builder()
            .client_id(client)
            .map_err(told)?
            .clean_session(true)
            .keep_alive(KEEP_ALIVE.as_secs() as u16);
        if let Some(will) = will {
            connect = connect.will_message(will, OFFLINE, Qos::AtLeastOnce, true).map_err(told)?;
        }
        if let Some((user, password)) = login {
            connect = connect.user_name(&**user).map_err(told)?.password(&**password).map_err(told)?;
        }
        let events = session.connection.checked_send(connect.build().map_err(told)?);
        session.follow(events).await?;
        while !session.is_accepted {
            let input = session.input().await?;
            session.take(input).await?;
        }
        Ok(session)
    }

    /// Makes this the session of the publisher.
    pub(super) async fn respond(&mut self, responder: Responder) -> Result<(), String> {
        self.subscribe(std::slice::from_ref(&responder.topic)).await?;
        self.responder = Some(responder);
        Ok(())
    }

    /// Ends the session without its last will.
    pub(super) async fn close(mut self) -> Result<(), String> {
        let events = self.connection.checked_send(v3_1_1::Disconnect::new());
        self.follow(events.into_iter().filter(|event| !matches!(event, Event::RequestClose)).collect()).await
    }

    pub(super) async fn subscribe(&mut self, filters: &[String]) -> Result<(), String> {
        let id = self.connection.acquire_packet_id().map_err(told)?;
        // At a higher QoS, brokers delay messages until earlier ones are acknowledged, so a ping could overtake them.
        let entry =
            |topic: &String| SubEntry::new(&**topic, SubOpts::new().set_qos(Qos::AtMostOnce)).map_err(told);
        let entries = filters.iter().map(entry).collect::<Result<Vec<_>, _>>()?;
        let subscribe = v3_1_1::Subscribe::builder().packet_id(id).entries(entries).build().map_err(told)?;
        let events = self.connection.checked_send(subscribe);
        self.follow(events).await
    }

    pub(super) async fn unsubscribe(&mut self, filters: &[String]) -> Result<(), String> {
        let id = self.connection.acquire_packet_id().map_err(told)?;
        let entries = filters.iter().map(|filter| &**filter);
        let unsubscribe = v3_1_1::Unsubscribe::builder().packet_id(id).entries(entries).map_err(told)?;
        let events = self.connection.checked_send(unsubscribe.build().map_err(told)?);
        self.follow(events).await
    }

    /// Subscribes to the filters, and passes messages to `hear` until all retained messages have arrived.
    ///
    /// MQTT 3.1.1 does not mark the end of the retained messages. Most brokers respond in order, so the response to a
    /// ping follows those messages. Some brokers send retained messages from a separate task, so this also waits for a
    /// quiet period.
    pub(super) async fn read(
        &mut self,
        filters: &[String],
        mut hear: impl FnMut(Received),
    ) -> Result<(), String> {
        let end = Instant::now() + READ;
        // Subscribe to one filter at a time, because brokers drop messages if too many are queued for one client.
        for filter in filters {
            self.subscribe(std::slice::from_ref(filter)).await?;
            self.answer(end, &mut hear).await?;
        }
        while Instant::now() < end {
            let quiet = Instant::now() + QUIET;
            let mut is_quiet = true;
            while self.wait(quiet).await? {
                for received in self.received() {
                    is_quiet &= !received.is_retained;
                    hear(received);
                }
            }
            is_quiet &= !self.answer(end, &mut hear).await?;
            if is_quiet {
                break;
            }
        }
        Ok(())
    }

    /// Sends a ping and waits for the response. Returns true if retained messages arrived first.
    async fn answer(&mut self, end: Instant, hear: &mut impl FnMut(Received)) -> Result<bool, String> {
        let mut has_more = false;
        let events = self.connection.checked_send(v3_1_1::Pingreq::new());
        self.follow(events).await?;
        loop {
            for received in self.received() {
                has_more |= received.is_retained;
                hear(received);
            }
            if self.pings.is_empty() || !self.wait(end).await? {
                return Ok(has_more);
            }
        }
    }

    /// Passes all messages to `hear` until `end`.
    pub(super) async fn hear_until(
        &mut self,
        end: Instant,
        mut hear: impl FnMut(Received),
    ) -> Result<(), String> {
        while self.wait(end).await? {
            self.received().into_iter().for_each(&mut hear);
        }
        Ok(())
    }

    /// Waits for a message that `select` accepts, and drops all others. Returns `None` on timeout.
    pub(super) async fn find<T>(
        &mut self,
        end: Instant,
        select: impl Fn(Received) -> Option<T>,
    ) -> Result<Option<T>, String> {
        while self.wait(end).await? {
            if let Some(found) = self.received().into_iter().find_map(&select) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Waits for one event and processes it. Returns false on timeout.
    async fn wait(&mut self, end: Instant) -> Result<bool, String> {
        let late = returning(moment(Some(end)), Ok(None));
        match or(async { self.input().await.map(Some) }, late).await? {
            Some(input) => self.take(input).await.map(|()| true),
            None => Ok(false),
        }
    }

    pub(super) fn received(&mut self) -> Vec<Received> {
        std::mem::take(&mut self.received)
    }

    pub(super) async fn publish(&mut self, messages: &[Message]) -> Result<(), String> {
        for message in messages {
            self.send(message, true).await?;
        }
        Ok(())
    }

    pub(super) async fn send(&mut self, message: &Message, is_retained: bool) -> Result<(), String> {
        let publish = v3_1_1::Publish::builder().topic_name(&*message.topic).map_err(told)?;
        let publish = publish.qos(Qos::AtMostOnce).retain(is_retained).payload(message.text.as_bytes());
        let events = self.connection.checked_send(publish.build().map_err(told)?);
        self.follow(events).await
    }

    /// Waits for the next event without processing it. Cancel-safe.
    pub(super) async fn input(&mut self) -> Result<Input, String> {
        let probe =
            (self.responder.is_some() && self.pings.is_empty()).then(|| self.confirmed + PROBE_INTERVAL);
        let timers = [(probe.or(self.ping), TimerKind::PingreqSend), (self.pong, TimerKind::PingrespRecv)];
        let next = timers.into_iter().filter_map(|(at, kind)| Some((at?, kind))).min_by_key(|(at, _)| *at);
        let mut buffer = [0; 4096];
        let read = async {
            let bytes = self.stream.read(&mut buffer).await?;
            Ok(Input::Bytes(buffer[..bytes].to_vec()))
        };
        let due = async {
            let Some((at, kind)) = next else { return std::future::pending().await };
            moment(Some(at)).await;
            Ok(Input::Due(kind))
        };
        or(read, due).await.map_err(|error| wire::told(&error))
    }

    pub(super) async fn take(&mut self, input: Input) -> Result<(), String> {
        match input {
            Input::Bytes(bytes) if bytes.is_empty() => Err("the broker has closed the connection".to_owned()),
            Input::Bytes(bytes) => self.parse(&bytes).await,
            Input::Due(kind) => {
                self.set_timer(kind, None);
                let events = self.connection.notify_timer_fired(kind);
                self.follow(events).await
            }
        }
    }

    /// Passes received bytes to the protocol library, and answers queries for the responder.
    async fn parse(&mut self, bytes: &[u8]) -> Result<(), String> {
        let mut cursor = Cursor::new(bytes);
        while (cursor.position() as usize) < bytes.len() {
            let events = self.connection.recv(&mut cursor);
            self.follow(events).await?;
        }
        let Some(responder) = &self.responder else { return Ok(()) };
        let count = self.received.len();
        self.received.retain(|received| received.topic != responder.topic);
        if self.received.len() < count {
            self.send(&(responder.reply)(), false).await?;
        }
        Ok(())
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        let written = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        // A blocked write also blocks pings, so it needs its own timeout.
        let written = within(KEEP_ALIVE, written).await.ok_or("the broker has taken no message for 30 s")?;
        written.map_err(|error| wire::told(&error))
    }

    /// Executes the events that the protocol library has returned.
    async fn follow(&mut self, events: Vec<Event>) -> Result<(), String> {
        for event in events {
            match event {
                Event::RequestSendPacket { packet, .. } => {
                    self.pings.extend(matches!(packet, Packet::V3_1_1Pingreq(_)).then(Instant::now));
                    self.write(&packet.to_continuous_buffer()).await?;
                }
                Event::NotifyPacketReceived(packet) => self.hear(&packet)?,
                Event::RequestTimerReset { kind, duration_ms } => {
                    self.set_timer(kind, Some(Instant::now() + Duration::from_millis(duration_ms)));
                }
                Event::RequestTimerCancel(kind) => self.set_timer(kind, None),
                Event::NotifyPacketIdReleased(_) => {}
                Event::NotifyError(error) => {
                    return Err(format!("the broker breaks the protocol: {error:?}"));
                }
                Event::RequestClose => return Err("the broker does not answer any more".to_owned()),
            }
        }
        Ok(())
    }

    fn set_timer(&mut self, kind: TimerKind, at: Option<Instant>) {
        match kind {
            TimerKind::PingreqSend => self.ping = at,
            TimerKind::PingrespRecv => self.pong = at,
            TimerKind::PingreqRecv => {}
        }
    }

    fn hear(&mut self, packet: &Packet) -> Result<(), String> {
        match packet {
            Packet::V3_1_1Connack(answer) => match answer.return_code() {
                code if code.is_success() => self.is_accepted = true,
                ConnectReturnCode::BadUserNameOrPassword | ConnectReturnCode::NotAuthorized => {
                    return Err(LOGIN_REFUSED.to_owned());
                }
                code => return Err(format!("the broker refuses this board: {code:?}")),
            },
            Packet::V3_1_1Suback(answer) if answer.return_codes().contains(&SubackReturnCode::Failure) => {
                log::warn!(
                    "the broker does not let the user in `mqtt` read all topics of Solder: commands may be lost, and devices that were \
                     removed stay there. Allow solder/# and {CONFIGS}"
                );
            }
            Packet::V3_1_1Pingresp(_) => self.confirmed = self.pings.pop_front().unwrap_or(self.confirmed),
            Packet::V3_1_1Publish(publish) => self.received.push(Received {
                topic: publish.topic_name().to_owned(),
                text: publish.payload().as_slice().to_vec(),
                is_retained: publish.retain(),
                not_before: self.confirmed,
            }),
            _ => {}
        }
        Ok(())
    }
}

async fn connect(broker: &Broker) -> Result<Async<TcpStream>, String> {
    let (host, port) = (broker.host.clone(), broker.port);
    let resolved = smol::unblock(move || std::net::ToSocketAddrs::to_socket_addrs(&(host, port))).await;
    let mut last = format!("there is no address for {}", broker.host);
    for address in resolved.map_err(told)? {
        match Async::<TcpStream>::connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error.to_string(),
        }
    }
    Err(last)
}

fn told(error: impl ToString) -> String {
    error.to_string()
}
