//! Controls the systemd unit that a singleton runs.
//!
//! Everything that a holder needs is a D-Bus call, so it starts no process. Each operation opens
//! its own connection, which makes it safe to cancel and lets it survive a restart of systemd.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use async_io::Timer;
use solder_base::dbus::{self, Body, Bus, Message, Method};
use solder_base::signal::within;
use solder_base::system::{sync_directory, write_atomic};
use solder_service_runtime::{SINGLETON_DROP_IN, UNITS_DIR};

use super::error::{Result, SingletonError};
use super::holder::UnitState;
use super::{tool, without_suffix};

const SYSTEMD: &str = "org.freedesktop.systemd1";

/// How often to read the state of a unit that is starting or stopping.
pub(super) const TRANSITION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long other units may delay the unit's SIGTERM. If the lease is about to expire, SIGKILL is
/// due after a second.
const ORDERED_STOP_TIME: Duration = Duration::from_millis(500);

pub(super) struct Unit {
    pub(super) name: String,
}

impl Unit {
    /// Resolves an alias, which must lead to the same lock as the unit's real name.
    pub(super) async fn resolve(name: &str) -> Result<Unit> {
        let alias = Unit { name: format!("{}.service", without_suffix(name)) };
        Ok(Unit { name: alias.show("Id").await? })
    }

    pub(super) async fn validate(&self) -> Result {
        if self.show("LoadState").await? != "loaded" {
            return Err(SingletonError::UnitMissing(self.name.clone()));
        }
        if !matches!(self.show("KillMode").await?.as_str(), "control-group" | "mixed") {
            return Err(SingletonError::UnsafeKillMode(self.name.clone()));
        }
        Ok(())
    }

    /// Lets the unit start only while the file `held` exists, even if the unit is enabled.
    pub(super) async fn guard(&self, singleton: &str, held: &Path) -> Result {
        let text = format!(
            "# Written by solder-singleton@{singleton}. The unit starts only while this board \
             holds the lock.\n\
             [Unit]\n\
             AssertPathExists={}\n\
             [Service]\n\
             Restart=no\n\
             RestartForceExitStatus=\n\
             SendSIGKILL=yes\n",
            held.display()
        );

        let dir = Path::new(UNITS_DIR).join(format!("{}.d", self.name));
        let is_written =
            fs::read_to_string(dir.join(SINGLETON_DROP_IN)).is_ok_and(|found| found == text);
        if !is_written {
            write_drop_in(&dir, &text).map_err(|error| SingletonError::file(&dir, error))?;
        }

        let is_loaded = is_written
            && self.show("DropInPaths").await?.contains(SINGLETON_DROP_IN)
            && self.show("NeedDaemonReload").await? == "no";
        if !is_loaded {
            tool::run("systemctl", &["daemon-reload"]).await?;
        }
        Ok(())
    }

    async fn show(&self, property: &str) -> Result<String> {
        tool::run("systemctl", &["show", "--value", "--property", property, "--", &self.name]).await
    }

    /// Queues a start job.
    pub(super) async fn start(&self) -> Result {
        // This clears the unit's start limit. It fails if systemd has unloaded the unit.
        let _ = request("ResetFailedUnit", self.argument()).await;
        Ok(request("StartUnit", self.argument().text("replace")).await?)
    }

    /// Makes systemd stop the unit, and the units that require it.
    ///
    /// A stop job waits for those of the units that start later. In a shutdown, that may include
    /// the singleton itself, as for a unit with `Before=network.target`. So a second request, which
    /// systemd merges into the job, lifts the ordering.
    pub(super) async fn request_stop(&self) {
        self.queue_stop("replace").await;
        Timer::after(ORDERED_STOP_TIME).await;
        self.queue_stop("ignore-dependencies").await;
    }

    /// Errors are ignored, because callers kill a unit that does not stop.
    async fn queue_stop(&self, mode: &str) {
        let _ = request("StopUnit", self.argument().text(mode)).await;
    }

    /// Stops the unit, and kills it if that takes longer than `timeout`.
    pub(super) async fn stop(&self, timeout: Duration) {
        self.request_stop().await;

        let stopped = async {
            while !self.is_stopped().await {
                Timer::after(TRANSITION_POLL_INTERVAL).await;
            }
        };
        if within(timeout, stopped).await.is_none() {
            self.kill().await;
        }
    }

    /// Returns only once the unit has stopped. The loop also kills `ExecStop` and `ExecStopPost`.
    pub(super) async fn kill(&self) {
        while !self.is_stopped().await {
            self.queue_stop("replace").await;
            // This fails if the last process has just exited.
            let _ = request("KillUnit", self.argument().text("all").i32(libc::SIGKILL)).await;
            Timer::after(TRANSITION_POLL_INTERVAL).await;
        }
    }

    pub(super) async fn is_stopped(&self) -> bool {
        matches!(self.state().await, Ok(UnitState::Stopped))
    }

    pub(super) async fn state(&self) -> Result<UnitState, dbus::Error> {
        let mut bus = Bus::connect_to_systemd().await?;
        // One call reads both the state and the job, so a restart never looks like a stop.
        let names = Body::default().text_array(&self.name);
        let listing = Listing::decode(&bus.call(manager("ListUnitsByNames"), names).await?)?;

        let mut property = async |name: &str| {
            let arguments = Body::default().text("org.freedesktop.systemd1.Service").text(name);
            bus.call(Method::get_property(SYSTEMD, &listing.path), arguments).await
        };

        Ok(match listing.active_state.as_str() {
            "inactive" | "failed" if listing.will_start => UnitState::Starting,
            "inactive" | "failed" => UnitState::Stopped,
            "deactivating" => UnitState::Stopping,
            // A oneshot service is "activating" for as long as it runs.
            "activating" if property("Type").await?.body().variant_text()? != "oneshot" => {
                UnitState::Starting
            }
            _ => UnitState::Active { main_pid: property("MainPID").await?.body().variant_u32()? },
        })
    }

    fn argument(&self) -> Body {
        Body::default().text(&self.name)
    }
}

/// A unit in the reply to `ListUnitsByNames`.
struct Listing {
    active_state: String,
    path: String,
    /// A job other than a stop is queued. A stop job can wait for the singleton's own stop, as in a
    /// shutdown, so the singleton must not wait for that job.
    will_start: bool,
}

impl Listing {
    fn decode(reply: &Message) -> io::Result<Listing> {
        let mut fields = reply.body();
        fields.enter_first_struct()?;

        let _name = fields.text()?;
        let _description = fields.text()?;
        let _load_state = fields.text()?;
        let active_state = fields.text()?;
        let _sub_state = fields.text()?;
        let _followed_unit = fields.text()?;
        let path = fields.text()?;
        let job_id = fields.u32()?;
        let job_type = fields.text()?;

        Ok(Listing { active_state, path, will_start: job_id != 0 && job_type != "stop" })
    }
}

async fn request(method: &str, arguments: Body) -> Result<(), dbus::Error> {
    let mut bus = Bus::connect_to_systemd().await?;
    bus.call(manager(method), arguments).await?;
    Ok(())
}

fn manager(name: &str) -> Method<'_> {
    let interface = "org.freedesktop.systemd1.Manager";
    Method { service: SYSTEMD, path: "/org/freedesktop/systemd1", interface, name }
}

/// The file must survive a power cut, or an enabled unit would start at the next boot.
fn write_drop_in(dir: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    sync_directory(Path::new(UNITS_DIR))?;

    let path = dir.join(SINGLETON_DROP_IN);
    write_atomic(&path, text)?;
    fs::set_permissions(&path, Permissions::from_mode(0o644))
}
