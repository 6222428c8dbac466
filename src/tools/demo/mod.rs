//! `solder demo`: a throw-away cluster of real processes on this machine, for trying things out.
//!
//! This process starts the members n1, n2 and so on. Each is a `solder serve` on its own loopback
//! ports. n1 creates a discovery URL, with which the others join. This process serves the default
//! port for them (see `forwarder`), and handles three kinds of event:
//!
//! - A member prints a line. Errors go to standard output, with the member's name and colour.
//! - The web UI asks to *cut off* a member, which means to kill it as a power failure would.
//! - The user presses Ctrl-C. All members get SIGTERM, and the directory is removed unless `--dir`
//!   was given.
//!
//! Each member has its own process group, so Ctrl-C reaches only this process, which then stops the
//! members cleanly. A member also exits when the thread that spawned it does (see
//! `DEMO_PID_VAR`). That is the main thread, so no member survives if this process is
//! killed.

mod forwarder;
#[cfg(feature = "gpio")]
mod history;
mod house;
mod layout;
mod member;
mod startup;
mod web_ui;
mod welcome;

use std::env;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use async_io::Timer;
use async_signal::Signals;
use clap::Args;
use futures_lite::{StreamExt as _, future};
use serde::Serialize;
use smol::channel::{Receiver, Sender, bounded};
use solder_base::signal::{Job, finished, returning, within};
use solder_base::system::local_server::DEFAULT_ADDRESS;
use solder_cli::{Printer, values};
use solder_cli_base::{CliError, CliResult, child};

use self::layout::{DemoLayout, member_name};
use self::member::{MemberProcess, OutputLine};

#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Number of members to start.
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = values::integer::<u8>(1..=9))]
    size: u8,
    /// Keep the data in this directory, and reuse it on the next run
    /// [default: a temporary directory, deleted on exit].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Serve clients and the web UI on this loopback port, if it is free. 0 picks a free port.
    #[arg(long, default_value_t = DEFAULT_PORT, value_parser = values::integer::<u16>(0..=65535))]
    port: u16,
    /// Print the members' full logs. By default, only their errors appear.
    #[arg(long, short)]
    verbose: bool,
}

/// The port to which commands connect if they have no `--endpoints`.
const DEFAULT_PORT: u16 = DEFAULT_ADDRESS.port();

/// The smallest cluster that keeps its quorum when a member fails.
const FAILOVER_MEMBERS_MIN: usize = 3;

/// The maximum number of lines queued for printing. A member that prints more blocks.
const LINES_MAX: usize = 256;

/// How often to check whether a member has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Longer than any clean stop takes.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The ANSI codes for the members' names: green, yellow, blue, magenta and cyan. Red is for errors.
const MEMBER_COLOURS: [u8; 5] = [32, 33, 34, 35, 36];

pub(crate) fn run(args: DemoArgs, printer: Printer) -> CliResult {
    let mut layout = DemoLayout::create(args.dir, usize::from(args.size))?;
    // Installed before any process is started.
    let signals = child::stop_signals()?;

    let port = match forwarder::start(args.port, layout.own_client_addresses()) {
        Ok(port) => DemoPort::Serving(port),
        Err(error) => DemoPort::Unavailable { port: args.port, error },
    };
    let mut cluster = DemoCluster::new(port, args.verbose, printer);

    let result = async_io::block_on(cluster.run(&mut layout, signals));
    let stopped = async_io::block_on(cluster.stop());
    result.and(stopped.map_err(print_error))
}

fn print_error(error: io::Error) -> CliError {
    CliError::other(format!("cannot print: {error}"))
}

/// The port of `--port`.
enum DemoPort {
    Serving(u16),
    /// Clients have to use the members' own ports.
    Unavailable {
        port: u16,
        error: io::Error,
    },
}

impl DemoPort {
    /// The URL at which the user reaches the demo.
    fn url(&self, layout: &DemoLayout) -> String {
        match self {
            DemoPort::Serving(port) => format!("http://127.0.0.1:{port}"),
            DemoPort::Unavailable { .. } => layout.client_url(0),
        }
    }
}

/// The running demo cluster. Dropping it kills any remaining member processes.
struct DemoCluster {
    members: Vec<MemberProcess>,
    port: DemoPort,
    lines: Receiver<OutputLine>,
    /// Passed to restarted members for their output.
    sender: Sender<OutputLine>,
    printer: Printer,
    use_colours: bool,
    is_verbose: bool,
    /// The pending step of the startup, which ends with `Invited` or `Started`.
    startup: Option<Job<DemoEvent>>,
    /// The index of the member that was killed at the request of the web UI.
    cut_off: Option<usize>,
    /// The pending poll for the name of the member that the web UI wants to cut off.
    cut_off_poll: Option<Job<Option<String>>>,
}

/// An event of the main loop.
enum DemoEvent {
    Output(OutputLine),
    /// The first member has created the discovery URL.
    Invited(CliResult<String>),
    /// All members serve clients.
    Started,
    /// The name of the member that should be cut off: empty for no member, and `None` if unknown.
    CutOffPolled(Option<String>),
    StopSignal,
    /// Nothing happened for `POLL_INTERVAL`.
    Timeout,
}

/// What the demo prints, as it appears in JSON.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
enum DemoReport<'a> {
    /// All members serve clients.
    Ready {
        endpoints: Vec<String>,
        web_ui: String,
        directory: String,
        pids: &'a [u32],
        join_command: Option<String>,
    },
    /// A line of a member's log.
    Log { member: &'a str, text: &'a str },
    /// A message from the demo process.
    Message { text: &'a str },
}

impl DemoCluster {
    fn new(port: DemoPort, is_verbose: bool, printer: Printer) -> DemoCluster {
        let (sender, lines) = bounded(LINES_MAX);
        let colours_allowed = env::var_os("NO_COLOR").unwrap_or_default().is_empty();
        DemoCluster {
            members: Vec::new(),
            port,
            lines,
            sender,
            printer,
            use_colours: io::stdout().is_terminal() && colours_allowed,
            is_verbose,
            startup: None,
            cut_off: None,
            cut_off_poll: None,
        }
    }

    /// Runs until the user stops the demo or no member is left. Fails if standard output is closed.
    async fn run(&mut self, layout: &mut DemoLayout, mut signals: Signals) -> CliResult {
        if !self.is_verbose {
            self.announce("Starting the demo. To see the members' logs, run it with --verbose.")
                .map_err(print_error)?;
        }

        if layout.needs_discovery_url() {
            self.members.push(MemberProcess::start(layout, 0, &self.sender)?);
            let invite = startup::invite(layout.client_url(0));
            self.startup = Some(Box::pin(async { DemoEvent::Invited(invite.await) }));
        } else {
            self.start_remaining_members(layout)?;
        }

        while self.members.iter().any(MemberProcess::is_running) {
            match self.next_event(&mut signals).await {
                DemoEvent::Output(line) => self.print(&line).map_err(print_error)?,
                DemoEvent::Invited(url) => {
                    layout.save_discovery_url(url?)?;
                    self.start_remaining_members(layout)?;
                }
                DemoEvent::Started => self.finish_startup(layout).map_err(print_error)?,
                DemoEvent::StopSignal => return Ok(()),
                DemoEvent::CutOffPolled(name) => {
                    if let Some(name) = name {
                        self.cut_off(layout, &name).map_err(print_error)?;
                    }
                    self.start_poll(layout);
                }
                DemoEvent::Timeout => {}
            }
            self.reap_exited(layout).map_err(print_error)?;
        }

        self.print_queued().map_err(print_error)?;
        self.announce("all members have exited").map_err(print_error)
    }

    fn start_remaining_members(&mut self, layout: &DemoLayout) -> CliResult {
        // Only a cluster that is being formed starts its first member ahead of the others.
        let is_forming = !self.members.is_empty();
        for index in self.members.len()..layout.members() {
            self.members.push(MemberProcess::start(layout, index, &self.sender)?);
        }

        let ready = startup::wait_until_ready(layout.client_urls(), is_forming);
        self.startup = Some(Box::pin(returning(ready, DemoEvent::Started)));
        Ok(())
    }

    async fn next_event(&mut self, signals: &mut Signals) -> DemoEvent {
        let DemoCluster { lines, startup, cut_off_poll, .. } = self;
        let signal = returning(signals.next(), DemoEvent::StopSignal);
        let output =
            async { DemoEvent::Output(lines.recv().await.expect("this process holds a sender")) };
        let polled = async { DemoEvent::CutOffPolled(finished(cut_off_poll).await) };

        let event = future::or(future::or(signal, polled), future::or(output, finished(startup)));
        within(POLL_INTERVAL, event).await.unwrap_or(DemoEvent::Timeout)
    }

    /// Starts the next poll for a cut-off request from the web UI, using the members that are not
    /// cut off.
    fn start_poll(&mut self, layout: &DemoLayout) {
        if self.can_cut_off() {
            let online = (0..self.members.len()).filter(|index| self.cut_off != Some(*index));
            let client = web_ui::client(online.map(|index| layout.client_url(index)));
            self.cut_off_poll = Some(Box::pin(web_ui::poll_cut_off(client)));
        }
    }

    /// Whether a quorum remains after one member is cut off. Without a quorum, the web UI could not
    /// bring it back.
    fn can_cut_off(&self) -> bool {
        let mut available = self.members.iter().filter(|member| member.is_running()).count();
        if self.cut_off.is_some() {
            // That member restarts before another is cut off.
            available += 1;
        }

        let quorum = self.members.len() / 2 + 1;
        available > quorum
    }

    /// Restarts the member that is currently cut off and kills the member called `name`, if there
    /// is one.
    fn cut_off(&mut self, layout: &DemoLayout, name: &str) -> io::Result<()> {
        let wanted = (0..self.members.len()).find(|&index| name == member_name(index));
        if wanted == self.cut_off {
            return Ok(());
        }

        self.restore_power(layout)?;
        if let Some(index) = wanted {
            self.members[index].kill();
            self.cut_off = wanted;
            self.announce(&format!("{name} has lost power"))?;
        }
        Ok(())
    }

    /// Restarts the member that is cut off, if there is one.
    fn restore_power(&mut self, layout: &DemoLayout) -> io::Result<()> {
        let Some(index) = self.cut_off.take() else { return Ok(()) };
        self.members[index] =
            MemberProcess::start(layout, index, &self.sender).map_err(io::Error::other)?;
        self.announce(&format!("{} has power again", member_name(index)))
    }

    /// Adds the example data and welcomes the user, once all members serve clients.
    fn finish_startup(&mut self, layout: &DemoLayout) -> io::Result<()> {
        if layout.is_new {
            #[cfg(feature = "gpio")]
            history::add(layout);
        }

        // The example keys are written in place of the first poll, so polling starts afterwards.
        let members = self.members.len();
        let client = web_ui::client(layout.client_urls().into_iter());
        let prepare = web_ui::prepare(client, layout.lamp(), members, self.can_cut_off());
        self.cut_off_poll = Some(Box::pin(async {
            prepare.await;
            None
        }));

        let web_ui_url = format!("{}/", self.port.url(layout));
        if io::stdout().is_terminal() {
            web_ui::open(&web_ui_url);
        }

        let pids: Vec<u32> = self.members.iter().filter_map(MemberProcess::pid).collect();
        let ready = DemoReport::Ready {
            endpoints: layout.client_urls(),
            web_ui: web_ui_url,
            directory: layout.dir.display().to_string(),
            pids: &pids,
            join_command: layout.join_command(),
        };
        self.write(&ready, self.with_own_prefix(&welcome::text(layout, &self.port, &pids)))
    }

    /// Reports the members that have exited since the last call.
    fn reap_exited(&mut self, layout: &DemoLayout) -> io::Result<()> {
        let statuses: Vec<_> = self.members.iter_mut().map(MemberProcess::try_wait).collect();
        for (index, status) in statuses.into_iter().enumerate() {
            let Some(status) = status else { continue };
            self.print_queued()?;

            let name = member_name(index);
            let restart = layout.command_line(index);
            self.announce(&format!("{name} exited ({status}). To restart it, run: {restart}"))?;

            // The member that was cut off may now be needed for a quorum.
            self.restore_power(layout)?;
        }
        Ok(())
    }

    fn print_queued(&self) -> io::Result<()> {
        while let Ok(line) = self.lines.try_recv() {
            self.print(&line)?;
        }
        Ok(())
    }

    fn print(&self, line: &OutputLine) -> io::Result<()> {
        if line.is_routine() && !self.is_verbose {
            return Ok(());
        }

        let name = member_name(line.member);
        let text = if self.use_colours {
            let colour = MEMBER_COLOURS[line.member % MEMBER_COLOURS.len()];
            format!("\x1b[{colour}m{name}\x1b[0m | {}\n", line.text)
        } else {
            format!("{name} | {}\n", line.text)
        };
        self.write(&DemoReport::Log { member: &name, text: &line.text }, text)
    }

    /// Prints a message from the demo process, as opposed to a member.
    fn announce(&self, text: &str) -> io::Result<()> {
        self.write(&DemoReport::Message { text }, self.with_own_prefix(text))
    }

    /// Sets the lines of the demo process apart from the members' logs, if those are shown.
    fn with_own_prefix(&self, text: &str) -> String {
        let prefix = if self.is_verbose { "-- | " } else { "" };
        text.lines().flat_map(|line| [prefix, line, "\n"]).collect()
    }

    fn write(&self, report: &DemoReport<'_>, text: String) -> io::Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(self.printer.render(report, text)?.as_bytes())?;
        out.flush()
    }

    /// Stops all members at the same time. Those that take too long are killed when this is
    /// dropped.
    async fn stop(&mut self) -> io::Result<()> {
        for member in &self.members {
            member.terminate();
        }

        let deadline = Instant::now() + STOP_TIMEOUT;
        let mut printed = Ok(());
        while !self.all_exited() && Instant::now() < deadline {
            if printed.is_ok() {
                printed = self.print_queued();
            }
            // Their output has to be read even if it cannot be printed: otherwise they would block
            // on a full pipe.
            while self.lines.try_recv().is_ok() {}
            Timer::after(POLL_INTERVAL / 4).await;
        }

        printed.and(self.print_queued())
    }

    /// Reaps the members that have exited, without reporting them. Returns whether none is left.
    fn all_exited(&mut self) -> bool {
        for member in &mut self.members {
            member.try_wait();
            if member.is_running() {
                return false;
            }
        }
        true
    }
}
