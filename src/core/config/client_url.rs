//! Parses the URLs at which clients connect, which may name unix sockets.
//!
//! ```text
//!   http://10.0.0.5:2379      https://10.0.0.5:2379
//!   unix:///run/etcd.sock     unixs:///run/etcd.sock     an absolute path
//!   unix://localhost:2379     unixs://localhost:2379     a file in the current directory
//! ```

use solder_base::input::Url;
use solder_base::input::url::UnixUrl;
use solder_base::system::ListenAddress;

use crate::ListenUrl;
use crate::error::{ConfigError, ValueError};
use crate::reader::SettingsReader;

#[derive(Clone, PartialEq, Eq, derive_more::Display)]
pub(crate) enum ClientUrl {
    Tcp(Url),
    #[display("{}://{path}", if *is_tls { "unixs" } else { "unix" })]
    Unix {
        path: String,
        is_tls: bool,
    },
}

impl ClientUrl {
    fn parse(text: &str) -> Result<ClientUrl, ValueError> {
        let Some(UnixUrl { path, is_tls }) = UnixUrl::parse(text) else {
            return Ok(ClientUrl::Tcp(Url::parse_listen(text)?));
        };
        if path.is_empty() {
            return Err(ValueError::NoSocketPath);
        }
        Ok(ClientUrl::Unix { path: path.to_owned(), is_tls })
    }

    /// Whether only this board can connect.
    pub(crate) fn is_local(&self) -> bool {
        match self {
            ClientUrl::Tcp(url) => url.is_loopback(),
            ClientUrl::Unix { .. } => true,
        }
    }

    /// Formats the URL, and rewrites `http://:2379` as `http://0.0.0.0:2379`. Both mean all IPv4
    /// addresses.
    pub(crate) fn into_advertised(self) -> String {
        match self {
            ClientUrl::Tcp(url) if url.host.is_empty() => {
                Url { host: "0.0.0.0".into(), ..url }.to_string()
            }
            url => url.to_string(),
        }
    }
}

pub(crate) fn client_urls(
    reader: &mut SettingsReader<'_>,
    key: &'static str,
) -> Result<Vec<ClientUrl>, ConfigError> {
    let mut urls = Vec::new();
    for text in reader.list(key) {
        let url = ClientUrl::parse(&text).map_err(|error| reader.error(key, error))?;
        if urls.contains(&url) {
            return Err(reader.error(key, ValueError::DuplicateUrl { url: url.to_string() }));
        }
        urls.push(url);
    }

    let texts: Vec<String> = urls.iter().map(ToString::to_string).collect();
    reader.record(key, texts);
    Ok(urls)
}

/// Like `client_urls`, but resolves each URL to an address that can be bound.
pub(crate) fn listen_urls(
    reader: &mut SettingsReader<'_>,
    key: &'static str,
) -> Result<Vec<ListenUrl>, ConfigError> {
    let mut resolved = Vec::new();
    for url in client_urls(reader, key)? {
        resolved.push(match url {
            ClientUrl::Tcp(url) => {
                let address = url.bind_address().map_err(|error| reader.error(key, error))?;
                ListenUrl { address: ListenAddress::Tcp(address), is_tls: url.is_tls }
            }
            // A relative path stays relative, because a socket's path is limited to 107 bytes.
            ClientUrl::Unix { path, is_tls } => {
                ListenUrl { address: ListenAddress::Unix(path.into()), is_tls }
            }
        });
    }
    Ok(resolved)
}
