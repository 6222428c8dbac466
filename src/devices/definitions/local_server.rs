//! Sends requests to this board's service.
//!
//! The files that these commands change are always on this board. So this module also
//! rejects a command whose endpoints or device name refer to another board.

use std::net::SocketAddr;
use std::time::Duration;

use solder_base::signal::within;
use solder_base::system::{ListenAddress, act_as_owner, is_own_address};
use solder_base::types::KeyRange;
use solder_cli::Session;
use solder_cli_base::systemd::Unit;
use solder_cli_base::{CliResult, store};
use solder_client::client::{Client, Endpoint, Options};
use solder_config::Settings;
use solder_datadir::board::record::BoardName;
use solder_device_logic::{BoardList, Overview};

use super::error::DefineError;
use super::stored_keys::StoredKeys;

/// Long enough for an election.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct LocalServer {
    client: Client,
    /// The board's name. The cluster may have chosen another name than the configured one.
    pub(crate) board: String,
}

impl LocalServer {
    /// `named_board` is the board in the `BOARD/NAME` that the user typed.
    pub(crate) async fn find(
        session: &Session,
        unit: &Unit,
        settings: &Settings,
        named_board: Option<&str>,
    ) -> CliResult<LocalServer> {
        let endpoint = local_endpoint(session, unit, settings).await.map_err(DefineError::coded)?;
        let options = Options { endpoints: vec![endpoint], ..session.client.options().clone() };
        let client = Client::new(options);

        // Root may change the files even if the server does not respond, or demands a login.
        let mut board = settings.name.clone();
        if unit.is_running
            && let Ok(name) = client.request_text("GET", "/self/board").await
        {
            board = name.trim_end().to_owned();
        } else if settings.is_default_name
            && let Ok(_owner) = act_as_owner(&settings.data_dir)
            && let Some(stored) = BoardName::read(&settings.data_dir)
        {
            board = stored.name;
        }

        let server = LocalServer { client, board };
        if let Some(named) = named_board.filter(|named| !server.is_named(named)) {
            return Err(
                DefineError::OtherBoard { own: server.board, named: named.to_owned() }.coded()
            );
        }
        Ok(server)
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        name.to_lowercase() == self.board.to_lowercase()
    }

    /// Tries a linearizable read.
    pub(crate) async fn has_quorum(&self) -> bool {
        let request = store::keys_at(KeyRange::single(BoardList::key(&self.board)), 0);
        matches!(within(QUORUM_TIMEOUT, self.client.range(&request)).await, Some(Ok(_)))
    }

    pub(crate) async fn stored_keys(&self) -> CliResult<StoredKeys> {
        Ok(StoredKeys::from_server(&self.client).await?)
    }

    /// Like `stored_keys`, but reads the data directory while the service is stopped.
    pub(crate) async fn stored_keys_of(
        &self,
        unit: &Unit,
        settings: &Settings,
    ) -> CliResult<StoredKeys> {
        if unit.is_running {
            self.stored_keys().await
        } else {
            StoredKeys::from_disk(&settings.data_dir)
        }
    }

    /// Lists the devices that the server runs, whatever its store says.
    pub(crate) async fn own_devices(&self) -> CliResult<Overview> {
        let body = self.client.request_text("GET", "/devices?local").await?;
        Ok(serde_json::from_str(&body)?)
    }

    pub(crate) async fn overview(&self) -> CliResult<Overview> {
        let body = self.client.request_text("GET", "/devices").await?;
        Ok(serde_json::from_str(&body)?)
    }
}

async fn local_endpoint(
    session: &Session,
    unit: &Unit,
    settings: &Settings,
) -> Result<Endpoint, DefineError> {
    // Another port on this machine may be a tunnel to another board. A stopped service does not
    // announce its port, so the session has the default one.
    let ports: Vec<u16> = settings.clients.listen_client.iter().map(SocketAddr::port).collect();
    let is_service = |address: &SocketAddr| {
        is_own_address(address.ip()) && (ports.contains(&address.port()) || !unit.is_running)
    };
    let is_listening =
        |socket| settings.clients.listen_urls.iter().any(|url| url.address == socket);

    for endpoint in session.endpoints() {
        let is_match = match endpoint.socket_path() {
            Some(path) => is_listening(ListenAddress::Unix(path.into())),
            None => endpoint.resolve().await.unwrap_or_default().iter().any(is_service),
        };
        if is_match {
            return Ok(endpoint.clone());
        }
    }
    Err(DefineError::OtherServer { target: session.endpoint_list() })
}
