//! Applies edited config files to a running server, after SIGHUP or `systemctl reload solder`.
//!
//! After a crash, other processes switch the outputs off, using copies of the configuration. So an
//! output may leave its safe level only while all copies have the definition that drives it:
//!
//! 1. *Validate* the files. After an error, nothing has changed.
//! 2. *Retire* the removed and redefined outputs: hold them at their safe level.
//! 3. *Commit*: replace the copies. The crash handler has a copy, and under the package root has
//!    another (see `protocol`). If this fails, the retired outputs keep their old definitions.
//! 4. *Apply* the new settings. This cannot fail.
//!
//! Reloads run one at a time. A shutdown may drop a reload at any step.

mod error;
mod parts;
mod protocol;

use std::future::pending;
use std::rc::Rc;
use std::time::Duration;
use std::{fs, io};

use async_io::Timer;
use futures_lite::future::or;
use solder_base::blocking::unblock;
use solder_base::signal::{returning, within};
use solder_client::rpc::conditions::{CONFIG_INVALID, RELOAD_FAILED, RESTART_NEEDED};
use solder_config::{Sections, Settings, Sources};

use self::error::{ReloadError, fallback_condition};
pub(super) use self::parts::{CurrentSettings, ReloadableParts};
pub use self::protocol::{REQUEST_BYTES_MAX, REQUEST_FILE, Request, Response, SOCKET};
use self::protocol::{RootConnection, RootListener};
use super::resources;
use super::service_status::ServiceStatus;
use super::signals::Hangups;

/// How long systemd may take to start `solder reload` after a SIGHUP.
const ROOT_TIMEOUT: Duration = Duration::from_secs(10);

const ROOT_COPY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The server's access to the copies of its configuration.
#[derive(Clone, Copy)]
pub struct Hooks {
    /// This process is the server of `solder.service`.
    pub is_service: bool,
    /// Reads root's copy.
    pub root_copy: fn() -> Option<Sources>,
    /// Replaces the crash handler's copy.
    pub arm: fn(&Sources) -> io::Result<()>,
}

/// The configuration that the server runs, and where its copies are.
pub(super) struct RunningConfig {
    sources: Sources,
    hooks: Hooks,
    /// Determined once, so that a failure to read the copy is never mistaken for its absence.
    has_root_copy: bool,
    /// Why the server has started with the last valid configuration. A successful reload clears it.
    fallback_reason: Option<String>,
}

impl RunningConfig {
    pub(super) fn new(
        sources: Sources,
        fallback_reason: Option<String>,
        hooks: Hooks,
    ) -> RunningConfig {
        let has_root_copy = hooks.is_service && (hooks.root_copy)().is_some();
        RunningConfig { sources, hooks, has_root_copy, fallback_reason }
    }

    pub(super) fn sources(&self) -> &Sources {
        &self.sources
    }

    pub(super) fn report_fallback(&self, status: &ServiceStatus) {
        if let Some(reason) = &self.fallback_reason {
            status.report(fallback_condition(reason));
        }
    }
}

/// A valid configuration that is not in effect yet.
struct Candidate {
    sources: Sources,
    settings: Settings,
}

impl Candidate {
    /// Reads and validates the files. Blocks.
    fn read(running: &Sources, sections: Sections) -> Result<Candidate, ReloadError> {
        let sources = running.reread(sections)?;
        // A mistake in a setting that needs a restart would otherwise break the next boot.
        sources.for_restart().settings(sections)?;

        let settings = sources.settings(sections).map_err(ReloadError::StartedSettingInvalid)?;
        Ok(Candidate { sources, settings })
    }
}

struct Reloader<'a> {
    config: RunningConfig,
    parts: &'a mut ReloadableParts,
    status: Rc<ServiceStatus>,
    listener: Option<RootListener>,
    /// The environment variables that a restart would change, as last reported by root.
    changed_variables: Vec<String>,
}

/// Reloads on request, until it is dropped.
pub(super) async fn run(
    config: RunningConfig,
    parts: &mut ReloadableParts,
    status: Rc<ServiceStatus>,
) {
    let mut hangups = Hangups::listen();
    let listener = if config.hooks.is_service { listen_for_root() } else { None };
    let mut reloader = Reloader { config, parts, status, listener, changed_variables: Vec::new() };

    loop {
        let connected = async { Some(reloader.accept_root().await) };
        let root = or(connected, returning(hangups.next(), None)).await;

        // The future is boxed, so that an idle server does not keep its memory.
        Box::pin(reloader.handle_request(root)).await;
        resources::return_free_pages();
    }
}

fn listen_for_root() -> Option<RootListener> {
    match RootListener::bind() {
        Ok(listener) => Some(listener),
        Err(error) => {
            log::warn!("cannot listen on {SOCKET}: {error}. `systemctl reload solder` will fail");
            None
        }
    }
}

impl Reloader<'_> {
    async fn accept_root(&self) -> RootConnection {
        match &self.listener {
            Some(listener) => listener.accept().await,
            None => pending().await,
        }
    }

    /// Runs one reload, and reports its outcome. `root` is `None` after a SIGHUP.
    async fn handle_request(&mut self, mut root: Option<RootConnection>) {
        if root.is_none() && self.config.has_root_copy {
            match self.call_root().await {
                Ok(connection) => root = Some(connection),
                Err(error) => return self.status.report(error.condition()),
            }
        }

        let response = match self.reload(root.as_ref()).await {
            Ok(changes) => self.report_success(&changes),
            Err(error) => self.report_failure(&error),
        };
        if let Some(root) = root {
            root.send(&response).await;
        }
    }

    /// Asks systemd to run `solder reload`, because only root can replace root's copy.
    async fn call_root(&self) -> Result<RootConnection, ReloadError> {
        fs::write(REQUEST_FILE, "").map_err(ReloadError::RequestFile)?;
        let root = within(ROOT_TIMEOUT, self.accept_root()).await;

        if root.is_none() {
            // A leftover request would cause a reload at an unexpected time.
            let _ = fs::remove_file(REQUEST_FILE);
        }
        root.ok_or(ReloadError::NotStarted)
    }

    /// Runs the four steps, and returns a phrase for each change.
    async fn reload(&mut self, root: Option<&RootConnection>) -> Result<Vec<String>, ReloadError> {
        let new = self.validate(root).await?;
        let mut changes = self.parts.retire(&new.settings).await?;

        if let Err(error) = self.commit(&new, root).await {
            parts::cancel_retirement(&self.parts.extensions).await;
            return Err(error);
        }

        for warning in &new.settings.warnings {
            log::warn!("{warning}");
        }
        self.config.sources = new.sources;
        self.config.fallback_reason = None;
        self.parts.apply(new.settings, &mut changes).await;
        Ok(changes)
    }

    async fn validate(&mut self, root: Option<&RootConnection>) -> Result<Candidate, ReloadError> {
        let mut root_sources = None;
        if let Some(root) = root {
            let request = root.read_request().await.map_err(ReloadError::BadRequest)?;
            self.changed_variables = request.changed_variables;
            root_sources = request.sources;
            if let Some(reason) = request.fallback_reason {
                return Err(ReloadError::StillInvalid(reason));
            }
        }

        let running = self.config.sources.clone();
        let sections = self.parts.settings.get().sections;
        let new = unblock(move || Candidate::read(&running, sections)).await?;
        if self.config.fallback_reason.is_none() {
            self.status.clear(CONFIG_INVALID);
        }

        if self.config.has_root_copy
            && let Some(root) = root
        {
            self.check_root(root, root_sources, &new).await?;
        }
        Ok(new)
    }

    /// Checks that root can commit `new`, so that no output is switched off needlessly.
    async fn check_root(
        &self,
        root: &RootConnection,
        root_sources: Option<Sources>,
        new: &Candidate,
    ) -> Result<(), ReloadError> {
        let copy = unblock(self.config.hooks.root_copy).await;
        if !copy.is_some_and(|copy| copy.has_same_files(&self.config.sources)) {
            return Err(ReloadError::NoRootCopy);
        }
        if !root_sources.is_some_and(|sources| sources.has_same_files(&new.sources)) {
            return Err(ReloadError::FilesChanged);
        }
        if root.is_closed().await {
            return Err(ReloadError::Interrupted);
        }
        Ok(())
    }

    async fn commit(
        &self,
        new: &Candidate,
        root: Option<&RootConnection>,
    ) -> Result<(), ReloadError> {
        if let Some(root) = root {
            root.send(&Response::Retired).await;
            root.closed().await;
        }
        if !self.config.has_root_copy {
            return self.arm_crash_handler(new);
        }

        if !self.wait_for_root_copy().await.has_same_files(&new.sources) {
            return Err(ReloadError::Interrupted);
        }
        // Root has committed, so the server must follow. The crash handler prefers root's copy.
        if let Err(error) = self.arm_crash_handler(new) {
            log::warn!("{error}");
        }
        Ok(())
    }

    /// Retries until root's copy is readable, because either guess about it could be unsafe.
    async fn wait_for_root_copy(&self) -> Sources {
        let mut is_reported = false;
        loop {
            if let Some(copy) = unblock(self.config.hooks.root_copy).await {
                return copy;
            }

            if !is_reported {
                self.status.report(ReloadError::NoRootCopy.condition());
                is_reported = true;
            }
            Timer::after(ROOT_COPY_RETRY_DELAY).await;
        }
    }

    fn arm_crash_handler(&self, new: &Candidate) -> Result<(), ReloadError> {
        let old = self.parts.settings.get();
        if old.has_devices() || new.settings.has_devices() {
            (self.config.hooks.arm)(&new.sources).map_err(ReloadError::CrashHandler)?;
        }
        Ok(())
    }

    fn report_success(&self, changes: &[String]) -> Response {
        self.status.clear(CONFIG_INVALID);
        self.status.clear(RELOAD_FAILED);

        let mut needs_restart = self.changed_variables.clone();
        let edited = self.config.sources.needs_restart(self.parts.settings.get().sections);
        needs_restart.extend(edited.into_iter().map(str::to_owned));
        if needs_restart.is_empty() {
            self.status.clear(RESTART_NEEDED);
        } else {
            self.status.report(RESTART_NEEDED.report(format!(
                "these changed settings need a restart: {}",
                needs_restart.join(", ")
            )));
        }

        let mut summary = "reloaded the configuration".to_owned();
        if !changes.is_empty() {
            summary = format!("{summary}: {}", changes.join("; "));
        }
        log::info!("{summary}");
        Response::Applied { summary, needs_restart }
    }

    fn report_failure(&self, error: &ReloadError) -> Response {
        let mut condition = error.condition();
        if condition.is(CONFIG_INVALID) && self.config.fallback_reason.is_some() {
            condition = fallback_condition(&error.to_string());
        }

        let message = condition.to_string();
        self.status.report(condition);

        match error {
            ReloadError::FilesChanged => Response::Changed,
            _ => Response::Failed { message },
        }
    }
}
