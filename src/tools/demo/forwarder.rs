//! Serves the demo's own port, by passing each connection to the first member that accepts it.
//!
//! No member listens on that port itself. Commands and the web UI therefore keep working when a
//! member is killed, and no other server can take the port in the meantime.

use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use async_io::{Async, Timer};
use futures_lite::future::try_zip;
use smol::LocalExecutor;
use smol::lock::Semaphore;

/// Each connection needs two file descriptors, and a process usually may have 1024.
const CONNECTIONS_MAX: usize = 256;

/// The pause after a failed `accept`, which would probably fail again immediately.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Listens on a loopback port until the process exits. Returns the port, which is a free one if
/// `port` is 0.
pub(super) fn start(port: u16, members: Vec<SocketAddr>) -> io::Result<u16> {
    let listener = Async::new(TcpListener::bind((Ipv4Addr::LOCALHOST, port))?)?;
    let port = listener.get_ref().local_addr()?.port();

    thread::Builder::new().name("forwarder".into()).spawn(move || serve(&listener, &members))?;
    Ok(port)
}

fn serve(listener: &Async<TcpListener>, members: &[SocketAddr]) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let executor = LocalExecutor::new();

    async_io::block_on(executor.run(async {
        loop {
            let permit = permits.acquire_arc().await;
            let Ok((client, _)) = listener.accept().await else {
                Timer::after(ACCEPT_RETRY_DELAY).await;
                continue;
            };

            let connection = async move {
                // An error closes the connection, which is how the client learns of it.
                let _ = forward(&client, members).await;
                drop(permit);
            };
            executor.spawn(connection).detach();
        }
    }))
}

async fn forward(client: &Async<TcpStream>, members: &[SocketAddr]) -> io::Result<()> {
    for &address in members {
        if let Ok(member) = Async::<TcpStream>::connect(address).await {
            try_zip(copy(client, &member), copy(&member, client)).await?;
            break;
        }
    }
    Ok(())
}

async fn copy(from: &Async<TcpStream>, to: &Async<TcpStream>) -> io::Result<()> {
    to.get_ref().set_nodelay(true)?;
    futures_lite::io::copy(from, to).await?;
    to.get_ref().shutdown(Shutdown::Write)
}
