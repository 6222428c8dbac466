//! A *probe* runs a health check once: a TCP connection, an HTTP request, a DNS query, a query
//! about a systemd unit, or a program. The caller decides when, and interprets the results.

mod consul;
mod dns;
mod error;
mod http;
mod network;
mod reach;
mod syntax;
#[cfg(test)]
mod tests;
mod unit;
mod url;

use std::net::IpAddr;
use std::time::Duration;

use solder_program_runner::{Program, ProgramRunner};

use self::consul::ConsulHttpOptions;
pub use self::error::CheckError;
pub(super) use self::network::resolve;
use self::network::{NetworkCheck, Protocol};
pub(super) use self::reach::{ForbiddenHost, Reach};
pub use self::reach::{IpNetwork, ParseNetworkError};
pub(super) use self::syntax::is_host_name;
pub(super) use self::url::escape_url;
use super::{CheckDefinition, CheckKind, DefinitionError, ServiceValueError};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    kind: ProbeKind,
    timeout: Duration,
    has_consul_rules: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ProbeKind {
    /// No check: the service always counts as healthy.
    Off,
    /// The service reports its own health, so there is nothing to run.
    Heartbeat,
    Network(NetworkCheck),
    /// This systemd unit must be active.
    Unit(String),
    /// This program must exit successfully.
    Program(Program),
}

/// What a probe needs to know about its instance.
pub(super) struct ProbeContext {
    /// The ID by which the command socket finds the instance's program.
    pub(super) id: String,
    /// The IP address or host name that clients get.
    pub(super) host: String,
    pub(super) reach: Reach,
    pub(super) runner: ProgramRunner,
}

impl Probe {
    /// Parses the value of `check` or `check-command`. With neither, the probe is `off`. `port` is
    /// the service's own port, or 0 if it has none.
    pub fn parse(
        check: &str,
        command: Option<&str>,
        port: u16,
        timeout: Duration,
    ) -> Result<Probe, DefinitionError> {
        let kind = match (check, command) {
            ("", None) => ProbeKind::Off,
            ("", Some(command)) => Program::parse(command, timeout)
                .map(ProbeKind::Program)
                .map_err(|error| ServiceValueError::from(error).at("check-command"))?,
            (check, None) => syntax::parse(check, port).map_err(|error| error.at("check"))?,
            (_, Some(_)) => return Err(DefinitionError::TwoChecks),
        };
        Ok(Probe { kind, timeout, has_consul_rules: false })
    }

    /// Checks the service at `address`. The probe may connect anywhere, and runs a program as a
    /// child of this process.
    pub async fn run(&self, address: IpAddr) -> Result<(), CheckError> {
        let context = ProbeContext {
            id: String::new(),
            host: address.to_string(),
            reach: Reach::Anywhere,
            runner: ProgramRunner::default(),
        };
        self.run_in(&context).await
    }

    pub(super) async fn run_in(&self, context: &ProbeContext) -> Result<(), CheckError> {
        match &self.kind {
            ProbeKind::Off | ProbeKind::Heartbeat => Ok(()),
            ProbeKind::Network(check) if self.has_consul_rules => {
                check.run_within(context, self.timeout).await
            }
            ProbeKind::Network(check) => check.run(context, self.timeout).await,
            ProbeKind::Unit(unit) => unit::check(unit, self.timeout).await,
            ProbeKind::Program(program) => {
                Ok(context.runner.check_service(&context.id, program).await?)
            }
        }
    }

    /// Makes the probe behave as in Consul, with the HTTP options of `check`.
    pub(super) fn use_consul_rules(
        &mut self,
        check: &CheckDefinition,
    ) -> Result<(), ServiceValueError> {
        self.has_consul_rules = true;
        if let ProbeKind::Network(NetworkCheck { protocol: Protocol::Http(http), .. }) =
            &mut self.kind
        {
            http.consul = Some(Box::new(ConsulHttpOptions::new(check)?));
        }
        Ok(())
    }

    /// Returns the host that the probe connects to, given the address in the service's definition.
    pub(super) fn host<'a>(&'a self, service_address: Option<&'a str>) -> Option<&'a str> {
        match &self.kind {
            ProbeKind::Network(check) => check.host.as_deref().or(service_address),
            _ => None,
        }
    }

    pub(super) fn program(&self) -> Option<&Program> {
        match &self.kind {
            ProbeKind::Program(program) => Some(program),
            _ => None,
        }
    }

    pub fn is_off(&self) -> bool {
        self.kind == ProbeKind::Off
    }

    pub fn is_heartbeat(&self) -> bool {
        self.kind == ProbeKind::Heartbeat
    }

    pub fn is_http(&self) -> bool {
        matches!(self.kind, ProbeKind::Network(NetworkCheck { protocol: Protocol::Http(_), .. }))
    }

    pub fn is_dns(&self) -> bool {
        matches!(self.kind, ProbeKind::Network(NetworkCheck { protocol: Protocol::Dns { .. }, .. }))
    }

    pub(super) fn check_kind(&self) -> CheckKind {
        match &self.kind {
            ProbeKind::Off => CheckKind::Off,
            ProbeKind::Heartbeat => CheckKind::Heartbeat,
            ProbeKind::Network(check) => match check.protocol {
                Protocol::Tcp => CheckKind::Tcp,
                Protocol::Http(_) => CheckKind::Http,
                Protocol::Dns { .. } => CheckKind::Dns,
            },
            ProbeKind::Unit(_) => CheckKind::Unit,
            ProbeKind::Program(_) => CheckKind::Program,
        }
    }
}
