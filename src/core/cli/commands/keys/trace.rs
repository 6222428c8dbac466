//! `--trace` for `put`, `get` and `txn`: prints the timeline of each request to standard error.

use clap::Args;

use crate::Session;

// The arguments of a command, and `--trace`. The operations inside a transaction take only `T`.
#[derive(Args)]
pub(crate) struct Traceable<T: Args> {
    #[command(flatten)]
    args: T,
    /// Show where the request spent its time, on standard error.
    #[arg(long)]
    trace: bool,
}

impl<T: Args> Traceable<T> {
    /// Starts tracing if it was requested, and returns the command's own arguments.
    pub(crate) fn start(self, session: &Session) -> T {
        if self.trace {
            session.client.trace_with(|timeline| errln!("{timeline}"));
        }
        self.args
    }
}
