//! Bootstraps a board without data by asking the boards in --initial-cluster for their member lists. `member` decides
//! what to do with the responses. The procedure depends on --initial-cluster-state:
//!
//! ```text
//!   new        ask once; a response may forbid founding; if no board responds, this is a first start
//!   existing   retry until a response identifies this board's member, the members reject it, or time runs out
//! ```

use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use solder_base::signal::join_all;
use solder_node::{
    member::{self, Options, Start},
    peer::{Asker, MemberList, PeerUrl, Tls},
};

use super::{held::Trouble, waiting::Waiting};
use crate::config::Settings;

/// The timeout per request. A TLS handshake takes a small board half a second, and the peer may still be starting.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// The time between two rounds.
const PAUSE: Duration = Duration::from_secs(1);

/// How long to retry while no member responds. After a power cut, boards come back at different times.
const PATIENCE: Duration = Duration::from_secs(180);

/// How long to retry after a rejection. The member may not have learned yet that this board was added.
const UNFIT_PATIENCE: Duration = Duration::from_secs(3);

/// How often to log that this board is still waiting.
const TELL_EVERY: Duration = Duration::from_secs(30);

/// Determines how the member starts, and blocks while it asks other boards. A board with data keeps `options.start`.
/// An error is one line that includes the fix.
pub(super) fn start(settings: &Settings, options: &Options, waiting: &Waiting<'_>) -> Result<Start, Trouble> {
    if member::has_data(&settings.data_dir) {
        return Ok(options.start.clone());
    }
    let others = others(settings)?;
    if others.is_empty() && settings.joins_existing {
        let why = "cannot fetch cluster info from peer urls: --initial-cluster names no other member: give it as `solder member \
                   add` has printed it";
        return Err(why.to_owned().into());
    }
    if !others.is_empty() {
        let asker = Asker::new(settings.peer_tls.clone().map(Tls::Files), SystemTime::now)?;
        let asking = Asking { asker, others };
        if settings.joins_existing {
            return waiting.during(asking.join(settings, options, waiting));
        }
        async_io::block_on(asking.found(options))?;
    }
    Ok(options.start.clone())
}

/// Returns the peer URLs of each other board in --initial-cluster.
fn others(settings: &Settings) -> Result<Vec<Vec<PeerUrl>>, String> {
    let others = settings.initial_cluster.iter().filter(|(name, _)| **name != settings.name);
    others.map(|(_, urls)| urls.iter().map(|url| PeerUrl::parse(url)).collect()).collect()
}

/// Requests the member list from the other boards in --initial-cluster.
struct Asking {
    asker: Asker,
    others: Vec<Vec<PeerUrl>>,
}

impl Asking {
    /// Asks all other boards concurrently. Returns a member list or an error for each.
    async fn round(&self) -> Vec<Result<MemberList, String>> {
        join_all(self.others.iter().map(|urls| self.asker.ask(urls, ANSWER_MAX))).await
    }

    /// Fails if a response shows that this board must not found the cluster.
    async fn found(self, options: &Options) -> Result<(), Trouble> {
        for answer in self.round().await {
            match answer {
                Ok(told) => member::check_founding(options, &told).map_err(Trouble::unknown)?,
                Err(trouble) => log::debug!("no other member answered before the first start: {trouble}"),
            }
        }
        Ok(())
    }

    /// Polls the other boards until one of them lists this board as a member.
    async fn join(
        self,
        settings: &Settings,
        options: &Options,
        waiting: &Waiting<'_>,
    ) -> Result<Start, Trouble> {
        let begun = Instant::now();
        let (mut unfit_since, mut told_at) = (None, None::<Instant>);
        loop {
            let mut troubles = Vec::new();
            let mut unfit = None;
            for answer in self.round().await {
                match answer.map(|told| member::join(options, &settings.initial_cluster, &told)) {
                    Ok(Ok(Some(start))) => return Ok(start),
                    Ok(Ok(None)) => {
                        troubles.push("a member has not received the list of members itself".to_owned())
                    }
                    Ok(Err(why)) => unfit = Some(why),
                    Err(trouble) => troubles.push(trouble),
                }
            }
            let troubles = troubles.join("; ");
            waiting.say(&troubles);
            if let Some(why) = unfit {
                if unfit_since.get_or_insert_with(Instant::now).elapsed() >= UNFIT_PATIENCE {
                    return Err(Trouble::unknown(why));
                }
            } else if begun.elapsed() >= PATIENCE {
                let advice = "is one of the members running, and are their URLs in --initial-cluster right?";
                return Err(format!("cannot fetch cluster info from peer urls: {troubles}: {advice}").into());
            } else if told_at.is_none_or(|at| at.elapsed() >= TELL_EVERY) {
                told_at = Some(Instant::now());
                log::warn!("waiting for a member of the cluster to send the list of members: {troubles}");
            }
            Timer::after(PAUSE).await;
        }
    }
}
