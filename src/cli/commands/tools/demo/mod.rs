//! `solder demo`: a throw-away cluster of real processes on this machine, for trying things out.
//!
//! ```text
//!   this process --starts--> n1, n2, n3: `solder serve`, each on its own loopback ports
//!        ^----- lines -----------'  one thread per stream --> errors go to standard output, with name and colour
//!        |                        the web UI on n1 can have a member killed (`web_ui`)
//!   Ctrl-C --> SIGTERM to all --> the directory is removed, unless --dir was given
//! ```
//!
//! Each member has its own process group, so Ctrl-C reaches only this process, which then stops the
//! members cleanly. A member also exits when the thread that spawned it does (see
//! `commands::server::serve`). That is the main thread, so no member survives if this process is
//! killed.

#[cfg(feature = "gpio")]
mod history;
mod house;
mod layout;
mod member;
mod web_ui;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use async_io::Timer;
use async_signal::Signals;
use clap::Args;
use futures_lite::{StreamExt as _, future};
use smol::channel::{Receiver, Sender, bounded};
use solder_base::signal::{Job, finished, returning, within};

use self::layout::DemoLayout;
use self::member::{MemberProcess, OutputLine};
use crate::{CliError, CliResult, child, values};

#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Number of members to start.
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = values::integer::<u8>(1..=9))]
    size: u8,
    /// Keep the data in this directory, and reuse it on the next run
    /// [default: a temporary directory, deleted on exit].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Print the members' full logs. By default, only their errors appear.
    #[arg(long, short)]
    verbose: bool,
}

/// The maximum number of lines queued for printing. A member that prints more blocks.
const LINES_MAX: usize = 256;

/// How often to check whether a member has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Longer than any clean stop takes.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn run(args: DemoArgs) -> CliResult {
    let layout = DemoLayout::create(args.dir, usize::from(args.size))?;
    // Installed before any process is started.
    let signals = child::stop_signals()?;
    let (sender, lines) = bounded(LINES_MAX);
    let mut cluster = DemoCluster {
        members: Vec::new(),
        lines,
        sender,
        use_colours: io::stdout().is_terminal()
            && std::env::var_os("NO_COLOR").unwrap_or_default().is_empty(),
        is_verbose: args.verbose,
        serving: 0,
        cut_off: None,
        cut_off_poll: None,
    };
    for index in 0..layout.members() {
        cluster.members.push(MemberProcess::start(&layout, index, &cluster.sender)?);
    }
    let result = async_io::block_on(cluster.run(&layout, signals));
    let stopped = async_io::block_on(cluster.stop());
    result.and(stopped).map_err(|error| CliError::other(format!("cannot print: {error}")))
}

/// The running demo cluster. Dropping it kills any remaining member processes.
struct DemoCluster {
    members: Vec<MemberProcess>,
    lines: Receiver<OutputLine>,
    /// Passed to restarted members for their output.
    sender: Sender<OutputLine>,
    use_colours: bool,
    is_verbose: bool,
    /// How many members have reported that they serve.
    serving: usize,
    /// The index of the member that was killed at the request of the web UI.
    cut_off: Option<usize>,
    /// The pending poll for the name of the member that the web UI wants to cut off.
    cut_off_poll: Option<Job<Option<String>>>,
}

/// An event of the main loop: an output line, a poll result from `web_ui::poll_cut_off`, a stop
/// signal, or a timeout.
enum DemoEvent {
    Output(OutputLine),
    CutOffPolled(Option<String>),
    StopSignal,
    Timeout,
}

impl DemoCluster {
    /// Runs until the user stops the demo or no member is left. Fails if standard output is closed.
    async fn run(&mut self, layout: &DemoLayout, mut signals: Signals) -> io::Result<()> {
        if !self.is_verbose {
            self.announce("Starting the demo. To see the members' logs, run it with --verbose.")?;
        }
        while self.members.iter().any(MemberProcess::is_running) {
            match self.next_event(&mut signals).await {
                DemoEvent::Output(line) => self.handle_output(layout, &line)?,
                DemoEvent::StopSignal => return Ok(()),
                DemoEvent::CutOffPolled(name) => {
                    name.map_or(Ok(()), |name| self.cut_off(layout, &name))?;
                    self.start_poll(layout);
                }
                DemoEvent::Timeout => {}
            }
            self.reap_exited(layout)?;
        }
        self.print_queued()?;
        self.announce("all members have exited")
    }

    async fn next_event(&mut self, signals: &mut Signals) -> DemoEvent {
        let DemoCluster { lines, cut_off_poll, .. } = self;
        let signal = returning(signals.next(), DemoEvent::StopSignal);
        let output =
            async { DemoEvent::Output(lines.recv().await.expect("this process holds a sender")) };
        let polled = async { DemoEvent::CutOffPolled(finished(cut_off_poll).await) };
        let event = future::or(future::or(signal, polled), output);
        within(POLL_INTERVAL, event).await.unwrap_or(DemoEvent::Timeout)
    }

    /// Starts the next poll for a cut-off request from the web UI, using the members that are not
    /// cut off.
    fn start_poll(&mut self, layout: &DemoLayout) {
        if self.can_cut_off() {
            let online = (0..self.members.len()).filter(|index| self.cut_off != Some(*index));
            let client = web_ui::client(online.map(|index| layout.url(index, false)));
            self.cut_off_poll = Some(Box::pin(web_ui::poll_cut_off(client)));
        }
    }

    /// Whether a quorum remains after one member is cut off. Without a quorum, the web UI could not
    /// bring it back.
    fn can_cut_off(&self) -> bool {
        let running = self.members.iter().filter(|member| member.is_running()).count();
        running + usize::from(self.cut_off.is_some()) > self.members.len() / 2 + 1
    }

    /// Restarts the member that is currently cut off and kills the member called `name`, if there
    /// is one.
    fn cut_off(&mut self, layout: &DemoLayout, name: &str) -> io::Result<()> {
        let wanted = (0..self.members.len()).find(|index| name == format!("n{}", index + 1));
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

    fn restore_power(&mut self, layout: &DemoLayout) -> io::Result<()> {
        let Some(index) = self.cut_off.take() else { return Ok(()) };
        self.members[index] =
            MemberProcess::start(layout, index, &self.sender).map_err(io::Error::other)?;
        self.announce(&format!("n{} has power again", index + 1))
    }

    fn handle_output(&mut self, layout: &DemoLayout, line: &OutputLine) -> io::Result<()> {
        self.print(line)?;
        if self.serving < self.members.len() && line.reports_serving() {
            self.serving += 1;
            if self.serving == self.members.len() {
                if layout.is_new {
                    #[cfg(feature = "gpio")]
                    history::add(layout);
                }
                let client =
                    web_ui::client((0..self.members.len()).map(|index| layout.url(index, false)));
                let preparing =
                    web_ui::prepare(client, layout.lamp(), self.members.len(), self.can_cut_off());
                self.cut_off_poll = Some(Box::pin(preparing));
                if io::stdout().is_terminal() {
                    web_ui::open(&layout.web_ui_url());
                }
                return self
                    .announce(&layout.welcome(self.members.iter().filter_map(MemberProcess::pid)));
            }
        }
        Ok(())
    }

    fn reap_exited(&mut self, layout: &DemoLayout) -> io::Result<()> {
        let ended = Vec::from_iter(self.members.iter_mut().map(MemberProcess::try_wait));
        for (index, status) in ended.into_iter().enumerate() {
            let Some(status) = status else { continue };
            self.print_queued()?;
            let restart = layout.command_line(index);
            self.announce(&format!(
                "n{} exited ({status}). To restart it, run: {restart}",
                index + 1
            ))?;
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
        let name = format!("n{}", line.member + 1);
        let mut out = io::stdout().lock();
        if self.use_colours {
            // Red is for errors.
            writeln!(out, "\x1b[{}m{name}\x1b[0m | {}", 32 + line.member % 5, line.text)
        } else {
            writeln!(out, "{name} | {}", line.text)
        }
    }

    /// Prints a message from the demo process, as opposed to a member.
    fn announce(&self, text: &str) -> io::Result<()> {
        let mut out = io::stdout().lock();
        let prefix = if self.is_verbose { "-- | " } else { "" };
        text.lines().try_for_each(|line| writeln!(out, "{prefix}{line}"))?;
        out.flush()
    }

    /// Stops all members at the same time. Those that take too long are killed when this is
    /// dropped.
    async fn stop(&mut self) -> io::Result<()> {
        self.members.iter().for_each(MemberProcess::terminate);
        let deadline = Instant::now() + STOP_TIMEOUT;
        let mut printed = Ok(());
        while self
            .members
            .iter_mut()
            .any(|member| member.try_wait().is_none() && member.is_running())
            && Instant::now() < deadline
        {
            // Their output has to be read even if it cannot be printed: otherwise they would block
            // on a full pipe.
            printed = printed.and_then(|()| self.print_queued());
            while self.lines.try_recv().is_ok() {}
            Timer::after(POLL_INTERVAL / 4).await;
        }
        printed.and(self.print_queued())
    }
}
