//! The errors of Consul's API. The server chooses their HTTP status.

use solder_base::types::Error;

use super::DATACENTER;
use super::filter::FilterError;
use super::registration::RegistrationError;
use crate::{DrainError, ServiceError};

#[derive(Debug, thiserror::Error)]
pub enum ConsulError {
    #[error("unknown path. Solder serves Consul's status, catalog, health and agent calls")]
    UnknownPath,
    #[error("this call needs the method {allowed}")]
    WrongMethod { allowed: &'static str },
    #[error("Solder does not support this part of Consul's API. {advice}")]
    Unsupported { advice: &'static str },
    #[error("the URL is not percent-encoded UTF-8. Write a percent sign as %25")]
    BadEscape,
    #[error("the path must end in a name or an ID")]
    MissingName,
    #[error("the parameter {name} must be {expected}")]
    InvalidParameter { name: String, expected: &'static str },
    // Clients recognize Consul's wording at the start of the next two messages.
    #[error("No path to datacenter {name:?}. The only datacenter is {DATACENTER}")]
    UnknownDatacenter { name: String },
    #[error("unknown service ID: {id}. Send the request to the board that has the instance")]
    UnknownInstance { id: String },
    #[error("Unknown check ID {id:?}. Send the request to the board that has the check")]
    UnknownCheck { id: String },
    #[error("cannot apply the filter: {0}")]
    Filter(#[from] FilterError),
    #[error(transparent)]
    Registration(#[from] RegistrationError),
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(transparent)]
    Drain(#[from] DrainError),
    #[error(transparent)]
    Cluster(#[from] Error),
}
