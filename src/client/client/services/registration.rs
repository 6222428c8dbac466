//! Keeps a program registered, on the background thread.
//!
//! An instance belongs to one board, and disappears when that board fails or is cut off. The
//! program may still be alive then, so the instance moves to another board, with the program's own
//! address. It returns to the board on the program's machine, so that draining that board covers
//! it.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender};
use async_executor::Task;
use async_io::Timer;
use solder_client_base::signal::within;

use super::{BoardError, Service, ServiceBoard, Services, TemporaryInstance};
use crate::client::{Client, ClientError, Endpoint, Error, Health, background};

/// How long `unregister` waits. By then, an instance has expired even if its board was unreachable.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The pause between two reads of the instance's key.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pause after a failed renewal.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

const HTTP_NOT_FOUND: u16 = 404;

/// Keeps a service registered for as long as it exists. [`Services::register`] creates it.
///
/// Dropping it removes the instance in the background. If the program exits first, crashes or is
/// cut off, the instance is removed within 15 seconds. A newer registration with the same ID, even
/// of another process, replaces the instance, and is not removed with it.
#[must_use = "dropping a registration removes the service"]
pub struct Registration {
    /// Closing this channel makes the task remove the instance.
    stop: Sender<()>,
    /// `None` once `unregister` has taken it.
    task: Option<Task<Result<(), Error>>>,
    health: Health,
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registration").field("health", &self.health).finish_non_exhaustive()
    }
}

impl Services {
    /// Registers this program as an instance of a service, and waits until other clients can find
    /// it. An access token needs `--prefix services/NAME/`.
    ///
    /// On a board, the instance gets the board's addresses. On another machine, it gets the address
    /// from which that machine reaches the cluster. The program must listen there, and not only on
    /// `127.0.0.1`.
    ///
    /// After a restart or the loss of a board, the instance is registered again within about five
    /// seconds, at another board if necessary. [`Registration::health`] reports failed attempts.
    pub async fn register(&self, name: &str, port: u16) -> Result<Registration, Error> {
        self.register_with(Service::new(name, port)).await
    }

    /// Like [`register`](Services::register), with options such as tags.
    ///
    /// ```no_run
    /// # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
    /// use solder_client::Service;
    ///
    /// let web = Service::new("web", 8080).tag("v2").meta("path", "/shop");
    /// let registration = client.services().register_with(web).await?;
    /// # Ok(()) }
    /// ```
    pub async fn register_with(&self, service: Service) -> Result<Registration, Error> {
        let known = Client::new(self.client.current_options());
        let home = ServiceBoard::find_local(&known).await.map(|board| board.endpoint.clone());
        let mut keeper = Keeper { client: self.client.clone(), service, home, placement: None };

        if let Err(error) = keeper.publish().await {
            background::spawn(async move { keeper.remove().await }).detach();
            return Err(error);
        }

        let (stop, stopped) = async_channel::bounded(1);
        let health = Health::new(format!("registering {}", keeper.service.name()));
        let task = background::spawn(keeper.run(stopped, health.clone()));
        Ok(Registration { stop, task: Some(task), health })
    }
}

impl Registration {
    /// Tells whether the instance is being renewed at a board that can publish it.
    pub fn health(&self) -> Health {
        self.health.clone()
    }

    /// Removes the instance, and waits until other clients no longer find it. If its board is
    /// unreachable, that takes up to 20 seconds.
    pub async fn unregister(mut self) -> Result<(), Error> {
        self.stop.close();

        // The task stays in `self`, so that it also finishes if this future is dropped.
        let Some(task) = &mut self.task else { return Ok(()) };
        let result = task.await;
        self.task = None;
        result
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            task.detach();
        }
    }
}

struct Keeper {
    client: Client,
    service: Service,
    /// The board on this machine.
    home: Option<Endpoint>,
    placement: Option<Placement>,
}

/// Where the instance is registered.
struct Placement {
    endpoint: Arc<Endpoint>,
    instance: TemporaryInstance,
    key: String,
}

impl Keeper {
    /// Registers the instance, and waits until the cluster has it.
    async fn publish(&mut self) -> Result<(), Error> {
        let mut last_error = ClientError::DeadlineExceeded.into();
        let timeout = self.client.timeout;

        let attempts = async {
            loop {
                match self.try_publish().await {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    Err(error) if error.is_transient() => last_error = error,
                    Err(error) => return Err(error),
                }
                Timer::after(POLL_INTERVAL).await;
            }
        };
        within(timeout, Box::pin(attempts)).await.unwrap_or(Err(last_error))
    }

    async fn try_publish(&mut self) -> Result<bool, Error> {
        let _is_ready = self.renew().await?;
        self.is_published().await
    }

    /// Renews the instance until `stopped` is closed, and then removes it.
    async fn run(mut self, stopped: Receiver<()>, health: Health) -> Result<(), Error> {
        loop {
            let pause = match health.error() {
                Some(error) if error.is_transient() => RETRY_INTERVAL,
                _ => TemporaryInstance::HEARTBEAT_INTERVAL,
            };
            if within(pause, stopped.recv()).await.is_some() {
                return self.remove().await;
            }
            match self.renew().await {
                Ok(true) => health.succeed(),
                Ok(false) => health.fail(no_board_is_ready()),
                Err(error) => health.fail(error),
            }
        }
    }

    /// Renews the instance at the best board that can publish it. Returns false if no board can.
    async fn renew(&mut self) -> Result<bool, Error> {
        let mut candidates = self.client.pool().in_turn();
        let is_home = |endpoint: &Endpoint| self.home.as_ref() == Some(endpoint);
        let home = candidates.iter().find(|endpoint| is_home(endpoint));

        let placed = self.placement.as_ref().map(|placement| &placement.endpoint);
        let fallback = placed.or(home).unwrap_or(&candidates[0]).clone();
        candidates.sort_by_key(|endpoint| (!is_home(endpoint), *endpoint != fallback));

        for endpoint in &candidates {
            if !self.client.is_ready(endpoint).await {
                continue;
            }
            match self.renew_at(endpoint).await {
                result @ (Ok(()) | Err(Error::Invalid(_))) => return result.map(|()| true),
                Err(error) => log::debug!("registering at {endpoint}: {error}"),
            }
        }

        // A board without a quorum keeps the instance, and publishes it when it can.
        self.renew_at(&fallback).await?;
        Ok(false)
    }

    async fn renew_at(&mut self, endpoint: &Arc<Endpoint>) -> Result<(), Error> {
        let board = ServiceBoard { client: &self.client, endpoint };
        // This machine's address can change, for example through DHCP.
        let own_address =
            if self.service.has_address() { None } else { board.own_address().await? };
        let mut instance = self.service.instance(own_address)?;

        if let Some(placement) = &mut self.placement
            && placement.endpoint == *endpoint
            && placement.instance.has_definition_of(&instance)
        {
            placement.instance.renew(board).await.map_err(|error| board.explain(error))?;
            return Ok(());
        }

        let key = instance.key(&board.name().await?);
        for warning in instance.renew(board).await.map_err(|error| board.explain(error))? {
            log::warn!("{warning}");
        }

        let placement = Placement { endpoint: endpoint.clone(), instance, key: key.clone() };
        // With the same key, two endpoints lead to one board, which has replaced the instance.
        if let Some(previous) = self.placement.replace(placement).filter(|it| it.key != key) {
            // If this fails, the previous instance expires.
            let _ = previous.instance.remove(self.board(&previous.endpoint)).await;
        }
        Ok(())
    }

    /// Removes the instance, and waits until the cluster no longer has it.
    async fn remove(&self) -> Result<(), Error> {
        let Some(Placement { endpoint, instance, .. }) = &self.placement else { return Ok(()) };

        let board = self.board(endpoint);
        match instance.remove(board).await {
            // The key may be a successor's, so there is nothing to wait for.
            Err(BoardError::Rejected { status: HTTP_NOT_FOUND, .. }) => return Ok(()),
            Ok(()) | Err(BoardError::NoResponse(_)) => {}
            Err(error) => return Err(board.explain(error)),
        }

        let started = Instant::now();
        while self.is_published().await? {
            if started.elapsed() >= REMOVE_TIMEOUT {
                return Err(ClientError::DeadlineExceeded.into());
            }
            Timer::after(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn is_published(&self) -> Result<bool, Error> {
        let Some(placement) = &self.placement else { return Ok(false) };
        Ok(self.client.kv().get(&placement.key).await?.is_some())
    }

    fn board<'a>(&'a self, endpoint: &'a Endpoint) -> ServiceBoard<'a> {
        ServiceBoard { client: &self.client, endpoint }
    }
}

fn no_board_is_ready() -> ClientError {
    let message = "no board is ready to publish the instance. Run `solder status` on a board";
    ClientError::Refused { code: ClientError::UNAVAILABLE, message: message.to_owned() }
}
