//! What a command gets from the command line besides its own arguments.

use solder_base::signal::Boxed;

use crate::{CliResult, GlobalArgs, LongRunning, Printer, Session};

/// The global flags of a command line.
pub struct Context {
    /// Prints the result of a local command. A client command gets its printer from its session.
    pub printer: Printer,
    pub(crate) globals: GlobalArgs,
    pub(crate) as_etcdctl: bool,
}

/// What a client command needs from its session.
pub struct ClientNeeds {
    /// Whether the command contacts a server. If not, it at most reads and writes local files.
    server: bool,
    long_running: Option<LongRunning>,
}

impl ClientNeeds {
    pub const SERVER: ClientNeeds = ClientNeeds { server: true, long_running: None };
    pub const NO_SERVER: ClientNeeds = ClientNeeds { server: false, long_running: None };
}

impl From<LongRunning> for ClientNeeds {
    fn from(command: LongRunning) -> ClientNeeds {
        ClientNeeds { server: true, long_running: Some(command) }
    }
}

impl Context {
    pub(crate) fn new(globals: GlobalArgs, as_etcdctl: bool) -> Context {
        Context { printer: Printer::new(globals.format()), globals, as_etcdctl }
    }

    /// Runs a client command in a new session. If the command fails, adds the likely cause to its
    /// error. The future is boxed to keep it off the stack, because it is large.
    pub fn run_client(
        self,
        needs: ClientNeeds,
        command: impl FnOnce(&Session) -> Boxed<'_, CliResult>,
    ) -> CliResult {
        let mut session = Session::new(self.globals, needs.server, self.as_etcdctl)?;
        // As etcdctl, a command may be talking to etcd, which does not know unit tokens.
        let long_running = needs.long_running.filter(|_| !self.as_etcdctl);
        let _announcement = long_running.map(|command| command.start(&mut session.client));

        finish(command(&session), &session)
    }
}

fn finish(command: Boxed<'_, CliResult>, session: &Session) -> CliResult {
    async_io::block_on(async {
        let done = session.run_diagnosed(command).await;
        done.map_err(|error| session.add_login_hint(error))?;
        session.refresh_login().await;
        Ok(())
    })
}
