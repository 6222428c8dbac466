//! Maps the method, path and body of a request to a call.

use solder_base::input;

use super::agent::AgentQuery;
use super::change::Change;
use super::filter::FilterError;
use super::parameters::Parameters;
use super::status::StatusQuery;
use super::view::CatalogQuery;
use super::{ConsulError, registration};
use crate::{InstanceId, ServiceError, ServiceRequest, Status};

/// A valid request.
pub struct Request {
    pub(super) call: Call,
    pub(super) parameters: Parameters,
    /// The existing instance on this board that the call names. `Consul::prepare` sets it.
    pub(super) target: Option<InstanceId>,
}

pub(super) enum Call {
    Status(StatusQuery),
    Catalog(CatalogQuery),
    Agent(AgentQuery),
    Change(Change),
}

impl Request {
    /// Parses a request. `path` is what follows `/v1`, still percent-encoded.
    pub fn parse(
        method: &str,
        path: &str,
        query: &str,
        body: &[u8],
    ) -> Result<Request, ConsulError> {
        let path = input::percent::decode_path(path).map_err(|_| ConsulError::BadEscape)?;
        let path = String::from_utf8(path).map_err(|_| ConsulError::BadEscape)?;
        let segments: Vec<&str> = path.split('/').skip(1).collect();
        let parameters = Parameters::parse(query)?;

        let call = if is_change(&segments) {
            if method != "PUT" {
                return Err(ConsulError::WrongMethod { allowed: "PUT" });
            }
            Call::Change(parse_change(&segments[1..], &parameters, body)?)
        } else {
            let call = parse_read(&segments)?;
            if !matches!(method, "GET" | "HEAD") {
                return Err(ConsulError::WrongMethod { allowed: "GET" });
            }
            call
        };

        let request = Request { call, parameters, target: None };
        request.validate_filter()?;
        Ok(request)
    }

    /// Returns whether this is a read that may wait for a change.
    pub fn is_blocking(&self) -> bool {
        match self.call {
            Call::Catalog(_) => self.parameters.index > 0,
            Call::Agent(_) => self.parameters.content_hash.is_some(),
            Call::Status(_) | Call::Change(_) => false,
        }
    }

    fn validate_filter(&self) -> Result<(), FilterError> {
        let filter = &self.parameters.selection.filter;
        if filter.is_empty() {
            return Ok(());
        }

        let kind = match &self.call {
            Call::Catalog(query) => Some(query.row_kind()),
            Call::Agent(query) => query.row_kind(),
            Call::Status(_) | Call::Change(_) => None,
        };
        filter.validate(&kind.ok_or(FilterError::NotFilterable)?.example())
    }
}

fn is_change(segments: &[&str]) -> bool {
    matches!(
        segments,
        ["agent", "maintenance"]
            | ["agent", "check", ..]
            | ["agent", "service", "register"]
            | ["agent", "service", "deregister" | "maintenance", _, ..]
    )
}

fn parse_read(segments: &[&str]) -> Result<Call, ConsulError> {
    use Call::{Agent, Catalog, Status};

    Ok(match segments {
        ["status", "leader"] => Status(StatusQuery::Leader),
        ["status", "peers"] => Status(StatusQuery::Peers),
        ["catalog", "datacenters"] => Status(StatusQuery::Datacenters),
        ["agent", "self"] => Status(StatusQuery::Agent),
        ["agent", "members"] => Status(StatusQuery::Members),

        ["catalog", "nodes"] => Catalog(CatalogQuery::Nodes),
        ["catalog", "services"] => Catalog(CatalogQuery::Services),
        ["catalog", "service", rest @ ..] => Catalog(CatalogQuery::Instances(name(rest)?)),
        ["catalog", "node", rest @ ..] => Catalog(CatalogQuery::NodeMap(name(rest)?)),
        ["catalog", "node-services", rest @ ..] => Catalog(CatalogQuery::NodeList(name(rest)?)),
        ["health", "service", rest @ ..] => Catalog(CatalogQuery::Health(name(rest)?)),
        ["health", "checks", rest @ ..] => Catalog(CatalogQuery::ServiceChecks(name(rest)?)),
        ["health", "node", rest @ ..] => Catalog(CatalogQuery::NodeChecks(name(rest)?)),
        ["health", "state", rest @ ..] => Catalog(CatalogQuery::ChecksInState(name(rest)?)),

        ["agent", "services"] => Agent(AgentQuery::Instances),
        ["agent", "checks"] => Agent(AgentQuery::Checks),
        ["agent", "service", rest @ ..] => Agent(AgentQuery::Instance(id(rest)?)),
        ["agent", "health", "service", "id", rest @ ..] => {
            Agent(AgentQuery::InstanceHealth(id(rest)?))
        }
        ["agent", "health", "service", "name", rest @ ..] => {
            Agent(AgentQuery::ServiceHealth(name(rest)?))
        }

        _ => return Err(unsupported(segments)),
    })
}

/// Parses a change. `segments` is what follows `/v1/agent`.
fn parse_change(
    segments: &[&str],
    parameters: &Parameters,
    body: &[u8],
) -> Result<Change, ConsulError> {
    let report = |check, status| Change::Report { check, status, output: parameters.note.clone() };

    Ok(match segments {
        ["service", "register"] => {
            let definition = Box::new(registration::parse_service(body)?);
            let instance = definition.instance_id().map_err(ServiceError::from)?;
            let request = if parameters.replaces_checks {
                ServiceRequest::Add(definition)
            } else {
                ServiceRequest::AddKeepingChecks(definition)
            };
            Change::Register { instance, request, reports_unchanged: parameters.reports_unchanged }
        }
        ["service", "deregister", rest @ ..] => Change::Deregister { id: id(rest)? },
        ["service", "maintenance", rest @ ..] => {
            Change::DrainInstance { id: id(rest)?, reason: drain_reason(parameters)? }
        }
        ["maintenance"] => Change::DrainBoard { reason: drain_reason(parameters)? },

        ["check", "register"] => {
            let (id, check) = registration::parse_added_check(body)?;
            Change::AddCheck { id, check: Box::new(check) }
        }
        ["check", "deregister", rest @ ..] => Change::RemoveCheck { check: id(rest)? },
        ["check", "pass", rest @ ..] => report(id(rest)?, Status::Passing),
        ["check", "warn", rest @ ..] => report(id(rest)?, Status::Warning),
        ["check", "fail", rest @ ..] => report(id(rest)?, Status::Critical),
        ["check", "update", rest @ ..] => {
            let (status, output) = registration::parse_check_update(body)?;
            Change::Report { check: id(rest)?, status, output }
        }

        _ => return Err(ConsulError::UnknownPath),
    })
}

/// Returns the reason if maintenance starts, and `None` if it ends.
fn drain_reason(parameters: &Parameters) -> Result<Option<String>, ConsulError> {
    match parameters.enable {
        Some(true) => Ok(Some(parameters.note.clone())),
        Some(false) => Ok(None),
        None => {
            Err(ConsulError::InvalidParameter { name: "enable".into(), expected: "true or false" })
        }
    }
}

/// Joins the rest of a path, because clients do not escape the slashes in an ID.
fn id(rest: &[&str]) -> Result<String, ConsulError> {
    let id = rest.join("/");
    if id.is_empty() { Err(ConsulError::MissingName) } else { Ok(id) }
}

/// Like `id`, for names, which ignore case.
fn name(rest: &[&str]) -> Result<String, ConsulError> {
    Ok(id(rest)?.to_ascii_lowercase())
}

/// Explains a path that Solder does not serve. Consul's other calls must not look like unknown
/// paths, because their clients take status 404 to mean that a key or session does not exist.
fn unsupported(segments: &[&str]) -> ConsulError {
    let advice = match segments {
        ["kv" | "txn", ..] => "For the key-value store, use /kv/ or an etcd client",
        ["session", ..] => "Instead of sessions, use `solder lock` or etcd's leases",
        ["acl", ..] => "Instead of ACLs, create an access token with `solder access new`",
        ["catalog", "register" | "deregister"] => "Use /v1/agent/service/register and deregister",
        ["connect" | "config" | "discovery-chain", ..] | [_, "connect" | "ingress", ..] => {
            "It has no service mesh"
        }
        ["agent" | "coordinate" | "event" | "internal" | "operator" | "query" | "snapshot", ..] => {
            "It serves only the calls for service discovery"
        }
        _ => return ConsulError::UnknownPath,
    };
    ConsulError::Unsupported { advice }
}
