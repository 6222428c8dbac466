//! Publishes the devices of all boards over MQTT with Home Assistant discovery, and executes
//! commands from the broker.
//!
//! ```text
//!   devices::View --DeviceRegistry--> Reconciler --messages that differ--> Session --> broker
//!                                         ^---------retained messages-----    |
//!   devices::Gateway <----- CommandTasks <---------------commands-------------'
//! ```
//!
//! A *retained* message is stored by the broker, and sent to every later subscriber of its topic.
//! Retained messages outlive boards, devices and the publishing board. So each session first reads
//! the retained messages and corrects them (see `reconciler`). If several boards use the same
//! broker, `election` chooses one publisher.
//!
//! `topics` lists the topics. `prefix_claim` explains what happens if other clusters use the
//! same broker.
//!
//! In the other direction, `subscriber` reads the values that other programs publish, for the
//! devices of this board that have a `topic`.

mod classes;
mod commands;
mod connector;
mod discovery;
mod election;
mod error;
mod field;
mod identifiers;
mod inbox;
mod input;
mod lenient_json;
mod payload;
mod prefix_claim;
mod protocol;
mod publisher;
mod reconciler;
mod sender;
mod session;
mod subscriber;
mod topics;
mod transport;
mod truncator;

use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use smol::LocalExecutor;
use solder_base::input::percent::decode_path;
use solder_base::input::url::join_port;
use solder_base::secret::{Secret, SecretUrl};
use solder_client::rpc::conditions::MQTT_NOT_RUNNING;

pub use self::classes::{classes, units_of};
use self::connector::Retries;
use self::error::SessionError;
pub use self::field::respell_field;
pub use self::inbox::{DeviceUpdates, Inbox, TopicMessage};
pub use self::input::{
    MessageFilter, MqttInput, MqttInputKind, MqttInputs, MqttNameError, MqttNumber, check_field,
    check_topic,
};
pub use self::protocol::{new_connection, receive_packet};
use self::publisher::MqttPublisher;
pub use self::subscriber::subscribe;
pub use self::topics::{Topic, TopicPart, Topics};
pub use self::truncator::Truncator;
use crate::View;

/// The longest pause before the publisher reconnects. After a power cut, a board is often up long
/// before its network and its broker.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// `mqtt://user:password@host:1883`, or `mqtts://` for TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub host: String,
    pub port: u16,
    /// The user name and password, as written in the URL.
    pub user: Option<(String, Secret)>,
    pub tls: Tls,
}

/// Whether the connection uses TLS, and how the broker's certificate is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tls {
    Off,
    /// Trust the system's CAs.
    SystemCas,
    /// Trust the certificates in this file: the broker's CA, or the broker's own certificate.
    Ca(PathBuf),
}

/// Credentials for the broker.
#[derive(Debug, PartialEq, Eq)]
struct Login {
    user: String,
    password: Secret,
}

impl Login {
    /// Returns `None` if the user or the password is not valid percent-encoded text.
    fn percent_decoded(&self) -> Option<Login> {
        let decode = |text: &str| String::from_utf8(decode_path(text).ok()?).ok();
        let password = Secret::new(decode(self.password.expose())?);
        Some(Login { user: decode(&self.user)?, password })
    }
}

impl Broker {
    /// Returns the URL without the login, for messages.
    pub fn url(&self) -> SecretUrl {
        let scheme = if self.tls == Tls::Off { "mqtt" } else { "mqtts" };
        format!("{scheme}://{}", join_port(&self.host, self.port)).into()
    }

    /// Returns the credentials to try: first as written in the URL, then percent-decoded if that
    /// differs. A `%` in a password may be meant literally.
    fn logins(&self) -> Vec<Login> {
        let Some((user, password)) = self.user.clone() else { return Vec::new() };
        let written = Login { user, password };

        match written.percent_decoded() {
            Some(decoded) if decoded != written => vec![written, decoded],
            _ => vec![written],
        }
    }
}

/// Publishes until the future is dropped. Reconnects whenever the connection to the broker is lost.
pub async fn publish(
    view: View,
    broker: Broker,
    data_dir: PathBuf,
    executor: Rc<LocalExecutor<'static>>,
) {
    let cluster = view.cluster().clone();
    let hardware_id = prefix_claim::hardware_id(&data_dir);
    let mut publisher = MqttPublisher::new(view, broker.clone(), hardware_id, executor);

    let mut retries = Retries::new(RETRY_MAX);
    loop {
        let connected_at = Instant::now();
        let result = publisher.serve().await;
        retries.session_ended(connected_at);

        // `Ok` means that the cluster's topic prefix or owner ID has changed. Reconnect
        // immediately.
        let Err(error) = result else { continue };
        let details = format!("cannot publish devices to {}: {error}", broker.url());
        let fix = match error {
            SessionError::Cluster(_) => {
                "Solder keeps retrying. Check this board's other conditions"
            }
            _ => MQTT_NOT_RUNNING.fix(),
        };
        let condition = MQTT_NOT_RUNNING.with(details, fix);
        if retries.may_log(&error) {
            log::warn!("{condition}");
        }
        cluster.report(condition);

        Timer::after(retries.next_pause()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_credentials_as_written_and_then_decoded() {
        let logins = |user: &str, password: &str| {
            let user = Some((user.to_owned(), password.into()));
            Broker { host: "broker".into(), port: 1883, user, tls: Tls::Off }.logins()
        };
        let login =
            |user: &str, password: &str| Login { user: user.into(), password: password.into() };

        assert_eq!(logins("home", "plain"), [login("home", "plain")]);
        assert_eq!(
            logins("home", "s%C3%A9%20%25"),
            [login("home", "s%C3%A9%20%25"), login("home", "sé %")]
        );
        assert_eq!(logins("a%3Ab", ""), [login("a%3Ab", ""), login("a:b", "")]);

        // These passwords cannot be decoded.
        for password in ["cret%", "50%é", "%+1", "%FF"] {
            assert_eq!(logins("home", password), [login("home", password)]);
        }
    }
}
