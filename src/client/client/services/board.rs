//! The requests to the board that holds an instance. They never fail over, because no other board
//! has that instance.
//!
//! A board keeps a *temporary* instance only while heartbeats arrive, and forgets it at a restart.
//! A program's successor can replace its instance. So each *registrant* has a random number, and
//! can remove only the instance that it has added.

use std::hash::{BuildHasher as _, RandomState};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use solder_client_base::input::percent_encode;
use solder_client_base::signal::within;
use solder_client_base::system::is_own_address;

use super::KEY_PREFIX;
use crate::client::plain::send_plain_with;
use crate::client::response::HTTP_TEMPORARY;
use crate::client::{
    Client, ClientError, Endpoint, Error, ErrorKind, PlainError, PlainRequest, reason,
};

/// The header that carries the registrant's number.
pub const REGISTRANT_HEADER: &str = "Solder-Registrant";

const HTTP_OK: u16 = 200;

/// One of the endpoints of a client.
#[derive(Clone, Copy)]
pub struct ServiceBoard<'a> {
    pub client: &'a Client,
    pub endpoint: &'a Endpoint,
}

/// Why a request to a board failed.
#[derive(Debug)]
pub enum BoardError {
    NoResponse(PlainError),
    /// These routes respond with plain text, and not with a gRPC code.
    Rejected {
        status: u16,
        text: String,
    },
}

impl<'a> ServiceBoard<'a> {
    /// Returns the first endpoint that is on this machine.
    pub async fn find_local(client: &'a Client) -> Option<ServiceBoard<'a>> {
        for endpoint in &client.options().endpoints {
            let board = ServiceBoard { client, endpoint };
            if is_this_machine(&board.addresses().await.unwrap_or_default()) {
                return Some(board);
            }
        }
        None
    }

    /// Returns the body of a successful response.
    pub async fn send(&self, method: &str, path: &str, body: &str) -> Result<String, BoardError> {
        self.send_with(method, path, &[], body).await
    }

    async fn send_with(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<String, BoardError> {
        let options = self.client.options();
        let request = PlainRequest { method, path, content_type: "application/json", body };
        let authorization = options.authorization.as_deref();
        let timeout = options.command_timeout;
        let sending = send_plain_with(self.endpoint, authorization, headers, request, timeout);
        let response = sending.await.map_err(BoardError::NoResponse)?;

        let text = String::from_utf8_lossy(&response.body).trim_end().to_owned();
        match response.status {
            HTTP_OK => Ok(text),
            status => Err(BoardError::Rejected { status, text }),
        }
    }

    pub(super) async fn name(&self) -> Result<String, ClientError> {
        let list = self.client.for_endpoint(self.endpoint).known_members().await?;
        let id = list.header.unwrap_or_default().member_id;

        let member = list.members.into_iter().find(|member| member.id == id);
        member
            .map(|member| member.name)
            .filter(|name| !name.is_empty())
            .ok_or_else(|| self.unreachable("it has not joined its cluster yet".to_owned()))
    }

    /// Returns this machine's address on its route to the board, or `None` if it is the board.
    pub(super) async fn own_address(&self) -> Result<Option<IpAddr>, ClientError> {
        let mut addresses = self.addresses().await?;
        if is_this_machine(&addresses) {
            return Ok(None);
        }

        // A board's IPv6 address is often link-local, which is of no use to other clients.
        addresses.sort_by_key(SocketAddr::is_ipv6);
        match addresses.into_iter().find_map(source_address) {
            Some(address) => Ok(Some(address)),
            None => Err(self.unreachable("there is no route to it".to_owned())),
        }
    }

    async fn addresses(&self) -> Result<Vec<SocketAddr>, ClientError> {
        match within(self.client.options().command_timeout, self.endpoint.resolve()).await {
            Some(result) => result.map_err(|error| self.unreachable(reason(&error))),
            None => Err(self.unreachable("timed out".to_owned())),
        }
    }

    fn unreachable(&self, reason: String) -> ClientError {
        ClientError::Unreachable(vec![(self.endpoint.to_string(), reason)])
    }

    pub(super) fn explain(&self, error: BoardError) -> Error {
        match error {
            BoardError::NoResponse(error) => self.unreachable(error.reason()).into(),
            BoardError::Rejected { status, text } => rejection(status, text),
        }
    }
}

/// Converts a plain-text error to the error that the v3 API would have returned.
fn rejection(status: u16, message: String) -> Error {
    let is_auth_error = matches!(ErrorKind::of_message(&message), ErrorKind::Auth(_));
    let code = match status {
        400 if is_auth_error => ClientError::INVALID_ARGUMENT,
        400 => return Error::Invalid(message),
        401 => ClientError::UNAUTHENTICATED,
        403 => ClientError::PERMISSION_DENIED,
        _ if HTTP_TEMPORARY.contains(&status) => ClientError::UNAVAILABLE,
        _ => ClientError::UNKNOWN,
    };
    ClientError::Refused { code, message }.into()
}

fn is_this_machine(addresses: &[SocketAddr]) -> bool {
    addresses.iter().any(|address| is_own_address(address.ip()))
}

/// Asks the kernel which address it would send from. Connecting a UDP socket sends nothing.
fn source_address(destination: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match destination {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(destination).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// A temporary instance on one board.
pub struct TemporaryInstance {
    service: String,
    id: String,
    /// The JSON that registers it, including `FIELDS`.
    definition: String,
    registrant: String,
    is_added: bool,
}

impl TemporaryInstance {
    pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

    /// These fields of a definition make the board remove the instance after three missed
    /// heartbeats.
    pub const FIELDS: [(&str, &str); 4] =
        [("temporary", "true"), ("check", "heartbeat"), ("interval", "5s"), ("failures", "3")];

    /// `service` must be a valid name.
    pub fn new(service: &str, id: &str, definition: String) -> TemporaryInstance {
        let (service, id) = (service.to_owned(), id.to_owned());
        let registrant = format!("{:x}", RandomState::new().hash_one(&id));
        TemporaryInstance { service, id, definition, registrant, is_added: false }
    }

    /// Sends a heartbeat, or adds the instance if the board lacks it. Returns the board's warnings.
    pub async fn renew(&mut self, board: ServiceBoard<'_>) -> Result<Vec<String>, BoardError> {
        if self.is_added {
            match board.send("PUT", &self.path("/pass"), "").await {
                Err(BoardError::Rejected { status: 400 | 404, .. }) => {}
                // After any other error, adding the instance might replace its successor.
                result => return result.map(|_| Vec::new()),
            }
        }

        let path = format!("/services/{}", self.service);
        let response = board.send_with("PUT", &path, &self.headers(), &self.definition).await;
        self.is_added = response.is_ok();
        Ok(response?.lines().skip(1).map(str::to_owned).collect())
    }

    /// Removes the instance, unless a permanent instance or a successor has its ID.
    pub async fn remove(&self, board: ServiceBoard<'_>) -> Result<(), BoardError> {
        let path = format!("{}&temporary", self.path(""));
        board.send_with("DELETE", &path, &self.headers(), "").await.map(drop)
    }

    fn headers(&self) -> [(&str, &str); 1] {
        [(REGISTRANT_HEADER, &self.registrant)]
    }

    pub(super) fn has_definition_of(&self, other: &TemporaryInstance) -> bool {
        self.definition == other.definition
    }

    /// The key in which the board `board_name` publishes the instance.
    pub(super) fn key(&self, board_name: &str) -> String {
        let key = format!("{KEY_PREFIX}{}/{board_name}", self.service.to_ascii_lowercase());
        if self.id.eq_ignore_ascii_case(&self.service) {
            return key;
        }
        format!("{key}/{}", percent_encode(&self.id, b""))
    }

    fn path(&self, action: &str) -> String {
        format!("/services/{}{action}?id={}", self.service, percent_encode(&self.id, b""))
    }
}
