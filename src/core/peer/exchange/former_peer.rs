//! Lets a restored or recovered board look for boards of its old cluster, so that both sides report
//! a split even if the old cluster does not know the board's address.
//!
//! The board requests the member list (see `member_query`), and reads only the greeting. A
//! board sends its greeting even to a caller that it refuses. In the request, `cluster` is the
//! new cluster, and `from` is the board's ID in the old cluster.

use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use solder_base::input::Url;
use solder_base::types::NodeId;

use crate::link::{PeerEvent, Shared, read_greeting, tcp, write_greeting};
use crate::protocol::{Greeting, MEMBER_LIST_BYTES_MAX, Purpose, with_timeout};
use crate::tls::verifier::is_certificate_error;
use crate::tls::{PeerStream, stream};

/// The board at the address of a former peer. It may belong to any cluster.
pub struct GreetedBoard {
    pub address: IpAddr,
    pub greeting: Greeting,
    /// The board has a certificate from this cluster's own CA.
    pub has_same_ca: bool,
}

/// Returns `None` if no board responds at `url`.
pub(crate) async fn greet(shared: Rc<Shared>, url: Url, former_id: NodeId) -> Option<GreetedBoard> {
    let exchange = exchange_greetings(&shared, &url, former_id);
    with_timeout(shared.timeouts.get().handshake, exchange).await?.ok()
}

async fn exchange_greetings(
    shared: &Shared,
    url: &Url,
    former_id: NodeId,
) -> io::Result<GreetedBoard> {
    let addresses = shared.resolver.resolve(url).await?;
    let connect = || tcp::connect_tcp(&addresses, shared.timeouts.get().acknowledgement);

    let socket = connect().await?;
    let address = socket.get_ref().peer_addr()?.ip();
    let (mut stream, has_same_ca) = match shared.connect(socket, url).await {
        Ok(stream) => (stream, shared.key_dir().is_some()),
        // This board has created a new CA.
        Err(error) if is_certificate_error(&error) => {
            (shared.connect_unverified(connect().await?).await?, false)
        }
        Err(error) => return Err(error),
    };

    let anonymous = Greeting::anonymous(Purpose::MemberList, MEMBER_LIST_BYTES_MAX);
    let ours = Greeting {
        cluster: shared.local.cluster,
        from: former_id,
        incarnation: shared.local.incarnation,
        ..anonymous
    };
    write_greeting(&mut stream, &ours).await?;
    let greeting = read_greeting(&mut stream).await?;

    stream::close_quietly(stream).await;
    Ok(GreetedBoard { address, greeting, has_same_ca })
}

/// Notifies the engine if a request for the member list comes from a member that has left for a new
/// cluster. A recovered board still has its key. A restored board has a founder's certificate,
/// which is valid for every ID, and proves nothing after a theft. A static member has no key, so
/// its incarnation identifies it.
pub(super) fn report_departure(shared: &Shared, stream: &PeerStream, theirs: &Greeting) {
    let Some(member) = shared.peer(theirs.from) else { return };
    // If the member is still connected, its backup was restored on another board.
    if theirs.cluster == shared.local.cluster || !member.connections().is_empty() {
        return;
    }

    let is_static_member = shared.key_dir().is_none()
        && theirs.incarnation != 0
        && theirs.incarnation == member.incarnation.get();
    if is_static_member || shared.member_with_key(stream.peer_keys()) == Some(member.id) {
        shared.inbox.push(PeerEvent::LeftCluster(member.id));
    } else if stream.has_certificate_for(member.id) && !shared.is_ca_key_stolen() {
        shared.inbox.push(PeerEvent::Restored(member.id));
    }
}
