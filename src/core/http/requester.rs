//! Information about the client that sent a request, with one interface for HTTP/1.1 and HTTP/2.

use std::net::IpAddr;

use solder_base::system::local_server::HEALTH_CHECK_HEADER;

use super::head::RequestHead;
use super::socket::ClientSocket;

pub struct Requester<'a> {
    pub(super) headers: Headers<'a>,
    pub(super) socket: &'a ClientSocket,
    pub(super) from: IpAddr,
}

pub(super) enum Headers<'a> {
    /// The parsed head, and the bytes that it refers to.
    Http1(&'a RequestHead, &'a [u8]),
    #[cfg(feature = "grpc")]
    Http2(&'a super::http2::RequestHeaders),
}

impl<'a> Requester<'a> {
    /// The value of the first header with this name. For HTTP/2 a `grpc-metadata-` prefix is
    /// removed from `name`, because gRPC clients send their metadata without it.
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        match self.headers {
            Headers::Http1(head, bytes) => head.header(bytes, name),
            #[cfg(feature = "grpc")]
            Headers::Http2(headers) => headers.get(name.trim_prefix("grpc-metadata-")),
        }
    }

    /// The client's address.
    pub fn peer(&self) -> IpAddr {
        self.from
    }

    /// The ID of the user who runs the client, or `None` if the client is on another machine.
    pub async fn peer_uid(&self) -> Option<u32> {
        self.socket.peer_uid().await
    }

    /// Returns true if a proxy forwarded the request, in which case the real client may be
    /// anywhere.
    pub fn is_forwarded(&self) -> bool {
        ["x-forwarded-for", "forwarded", "via"].iter().any(|name| self.header(name).is_some())
    }

    /// Returns true if a board has sent the request as the health check of a service.
    pub fn is_health_check(&self) -> bool {
        self.header(HEALTH_CHECK_HEADER).is_some()
    }

    /// The client uses TLS.
    pub fn is_tls(&self) -> bool {
        self.socket.is_tls()
    }

    /// The client uses TLS, at a listener that does not trust anonymous HTTPS clients.
    pub fn is_restricted_tls(&self) -> bool {
        self.is_tls() && !self.socket.is_https_open
    }

    /// The client's certificate in DER, if it presented one that the server trusts.
    pub fn client_certificate(&self) -> Option<Vec<u8>> {
        self.socket.client_certificate()
    }
}
