//! `solder demo`: a throw-away cluster of real processes on this machine, for trying things out.
//!
//! ```text
//!   this process --starts--> n1, n2, n3: `solder serve`, each on its own loopback ports
//!        ^----- lines -----------'  one thread per stream --> standard output, with name and colour
//!        |                        the web UI on n1 can have a member killed (`web_ui`)
//!   Ctrl-C --> SIGTERM to all --> the directory is removed, unless --dir was given
//! ```
//!
//! Each member has its own process group, so Ctrl-C reaches only this process, which then stops the members cleanly.
//! A member also exits when the thread that spawned it does (see `commands::server::serve`). That is the main
//! thread, so no member survives if this process is killed.

#[cfg(feature = "gpio")]
mod history;
mod house;
mod member;
mod page;
mod place;

use std::{
    io::{self, IsTerminal as _, Write as _},
    path::PathBuf,
    time::{Duration, Instant},
};

use async_io::Timer;
use async_signal::Signals;
use clap::Args;
use futures_lite::{StreamExt as _, future};
use smol::channel::{Receiver, Sender, bounded};
use solder_base::signal::{Job, finished, returning, within};

use self::{
    member::{Line, Member},
    place::Place,
};
use crate::{child, values};

#[derive(Args)]
pub(crate) struct Demo {
    /// How many members.
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = values::integer::<u8>(1..=9))]
    size: u8,
    /// Keep the data here, and go on from it the next time [default: a directory that is removed at the end].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// The maximum number of lines queued for printing. A member that prints more blocks.
const LINES_MAX: usize = 256;

/// How often to check whether a member has ended.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Longer than any clean stop takes.
const STOP_MAX: Duration = Duration::from_secs(30);

pub(crate) fn run(demo: Demo) -> Result<(), String> {
    let place = Place::make(demo.dir, usize::from(demo.size))?;
    // Installed before any process is started.
    let signals = child::stop_signals().map_err(|failure| failure.line.unwrap_or_default())?;
    let (says, lines) = bounded(LINES_MAX);
    let mut running = Running {
        members: Vec::new(),
        lines,
        says,
        colours: colours(),
        serving: 0,
        cut_off: None,
        wanted: None,
    };
    for number in 0..place.members() {
        running.members.push(Member::start(&place, number, &running.says)?);
    }
    let played = async_io::block_on(running.play(&place, signals));
    let stopped = async_io::block_on(running.stop());
    played.and(stopped).map_err(|error| format!("cannot print: {error}"))
}

fn colours() -> bool {
    io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// The running demo cluster. Dropping it kills any remaining member processes.
struct Running {
    members: Vec<Member>,
    lines: Receiver<Line>,
    /// Passed to restarted members for their output.
    says: Sender<Line>,
    colours: bool,
    /// How many members have reported that they serve.
    serving: usize,
    /// The index of the member that was killed at the request of the web UI.
    cut_off: Option<usize>,
    /// The pending poll for the name of the member that the web UI wants to cut off.
    wanted: Option<Job<Option<String>>>,
}

/// An event of the main loop: an output line, a poll result from `page::wanted`, a stop signal, or a timeout.
enum Happened {
    Said(Line),
    Wanted(Option<String>),
    Asked,
    Nothing,
}

impl Running {
    /// Runs until the user stops the demo or no member is left. Fails if standard output is closed.
    async fn play(&mut self, place: &Place, mut signals: Signals) -> io::Result<()> {
        while self.members.iter().any(Member::runs) {
            match self.next(&mut signals).await {
                Happened::Said(line) => self.said(place, &line)?,
                Happened::Asked => return Ok(()),
                Happened::Wanted(name) => {
                    name.map_or(Ok(()), |name| self.cut_off(place, &name))?;
                    self.listen(place);
                }
                Happened::Nothing => {}
            }
            self.look_for_dead(place)?;
        }
        self.print_rest()?;
        self.tell("no member is left")
    }

    async fn next(&mut self, signals: &mut Signals) -> Happened {
        let Running { lines, wanted, .. } = self;
        let asked = returning(signals.next(), Happened::Asked);
        let said = async { Happened::Said(lines.recv().await.expect("this process holds a sender")) };
        let wants = async { Happened::Wanted(finished(wanted).await) };
        within(LOOK_EVERY, future::or(future::or(asked, wants), said)).await.unwrap_or(Happened::Nothing)
    }

    /// Starts the next poll for a cut-off request from the web UI, using the members that are not cut off.
    fn listen(&mut self, place: &Place) {
        if self.can_cut_off() {
            let urls = (0..self.members.len()).filter(|number| self.cut_off != Some(*number));
            self.wanted =
                Some(Box::pin(page::wanted(page::client(urls.map(|number| place.url(number, false))))));
        }
    }

    /// Whether a quorum remains after one member is cut off. Without a quorum, the web UI could not bring it back.
    fn can_cut_off(&self) -> bool {
        let running = self.members.iter().filter(|member| member.runs()).count();
        running + usize::from(self.cut_off.is_some()) > self.members.len() / 2 + 1
    }

    /// Restarts the member that is currently cut off and kills the member called `name`, if there is one.
    fn cut_off(&mut self, place: &Place, name: &str) -> io::Result<()> {
        let wanted = (0..self.members.len()).find(|number| name == format!("n{}", number + 1));
        if wanted == self.cut_off {
            return Ok(());
        }
        self.connect_again(place)?;
        if let Some(number) = wanted {
            self.members[number].cut_off();
            self.cut_off = wanted;
            self.tell(&format!("{name} has lost its power"))?;
        }
        Ok(())
    }

    fn connect_again(&mut self, place: &Place) -> io::Result<()> {
        let Some(number) = self.cut_off.take() else { return Ok(()) };
        self.members[number] = Member::start(place, number, &self.says).map_err(io::Error::other)?;
        self.tell(&format!("n{} has power again", number + 1))
    }

    fn said(&mut self, place: &Place, line: &Line) -> io::Result<()> {
        self.print(line)?;
        if self.serving < self.members.len() && line.text.contains("serving clients at") {
            self.serving += 1;
            if self.serving == self.members.len() {
                if place.is_new {
                    #[cfg(feature = "gpio")]
                    history::add(place);
                }
                let urls = (0..self.members.len()).map(|number| place.url(number, false));
                let preparing =
                    page::prepare(page::client(urls), place.lamp(), self.members.len(), self.can_cut_off());
                self.wanted = Some(Box::pin(preparing));
                if io::stdout().is_terminal() {
                    page::open(&place.page());
                }
                return self.tell(&place.welcome(self.members.iter().filter_map(Member::pid)));
            }
        }
        Ok(())
    }

    fn look_for_dead(&mut self, place: &Place) -> io::Result<()> {
        let ended = Vec::from_iter(self.members.iter_mut().map(Member::ended));
        for (number, status) in ended.into_iter().enumerate() {
            let Some(status) = status else { continue };
            self.print_rest()?;
            let again = place.command_line(number);
            self.tell(&format!("n{} has ended ({status}); to start it again: {again}", number + 1))?;
            // The member that was cut off may now be needed for a quorum.
            self.connect_again(place)?;
        }
        Ok(())
    }

    fn print_rest(&self) -> io::Result<()> {
        while let Ok(line) = self.lines.try_recv() {
            self.print(&line)?;
        }
        Ok(())
    }

    fn print(&self, line: &Line) -> io::Result<()> {
        let name = format!("n{}", line.number + 1);
        let mut out = io::stdout().lock();
        if self.colours {
            // Red is for errors.
            writeln!(out, "\x1b[{}m{name}\x1b[0m | {}", 32 + line.number % 5, line.text)
        } else {
            writeln!(out, "{name} | {}", line.text)
        }
    }

    /// Prints a message from the demo process, as opposed to a member.
    fn tell(&self, text: &str) -> io::Result<()> {
        let mut out = io::stdout().lock();
        text.lines().try_for_each(|line| writeln!(out, "-- | {line}"))?;
        out.flush()
    }

    /// Stops all members at the same time. Those that take too long are killed when this is dropped.
    async fn stop(&mut self) -> io::Result<()> {
        self.members.iter().for_each(Member::ask_to_end);
        let deadline = Instant::now() + STOP_MAX;
        let mut printed = Ok(());
        while self.members.iter_mut().any(|member| member.ended().is_none() && member.runs())
            && Instant::now() < deadline
        {
            // Their output has to be read even if it cannot be printed: otherwise they would block on a full pipe.
            printed = printed.and_then(|()| self.print_rest());
            while self.lines.try_recv().is_ok() {}
            Timer::after(LOOK_EVERY / 4).await;
        }
        printed.and(self.print_rest())
    }
}
