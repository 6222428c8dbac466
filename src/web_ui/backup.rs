//! Downloads a snapshot of the store, in the format of `solder snapshot save`: the data, followed
//! by its SHA-256 digest.

use ring::digest::{Context, SHA256};
use solder_api::auth::UserRule;
use solder_base::logging;
use solder_replica::snapshot::SnapshotScope;

use super::{
    Api, Caller, Closed, Exchange, HandlerResult, NO_SNIFF, NO_STORE, Need, Needs, ResponseHead,
    status,
};

pub(super) async fn download(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    api.authorize(caller, Needs::of(Need::ReadAll).for_users(UserRule::RootRole)).await?;
    let mut reader = api.member.maintenance().snapshot(SnapshotScope::ClientVisible).await?;

    let disposition = format!("attachment; filename=\"{}\"", file_name());
    let headers = &[NO_STORE, ("Content-Disposition", disposition.as_str()), NO_SNIFF];
    let head =
        ResponseHead { status: status::OK, content_type: "application/octet-stream", headers };
    exchange.start(head).await?;

    let backpressure = exchange.backpressure();
    let mut digest = Context::new(&SHA256);
    // An error closes the connection, so that the browser reports a failed download.
    while let Some(blob) = reader.next().await.map_err(|_| Closed)? {
        digest.update(&blob);
        exchange.chunk(&blob).await?;
        backpressure.wait().await;
    }

    exchange.chunk(digest.finish().as_ref()).await?;
    Ok(exchange.finish().await?)
}

/// Returns a file name with today's date, if this board knows the date.
fn file_name() -> String {
    const DATE_LEN: usize = "YYYY-MM-DD".len();

    match logging::now_utc() {
        Some(now) => format!("solder-{}.db", &now[..DATE_LEN]),
        None => "solder.db".to_owned(),
    }
}
