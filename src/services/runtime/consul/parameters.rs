//! Parses the query string. As in Consul, unknown parameters are ignored.

use std::time::Duration;

use solder_base::input;

use super::filter::Filter;
use super::{ConsulError, DATACENTER};

/// Consul's default and limit for the duration of a blocking query.
const DEFAULT_WAIT: Duration = Duration::from_mins(5);
const WAIT_MAX: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct Parameters {
    pub(super) selection: Selection,
    /// The index of the result that the client already has, or 0.
    pub(super) index: u64,
    /// Takes the place of `index` in the agent's call for one instance.
    pub(super) content_hash: Option<String>,
    pub(super) wait: Duration,
    pub(super) is_consistent: bool,
    pub(super) wants_text: bool,
    /// A registration removes the checks that it does not list.
    pub(super) replaces_checks: bool,
    /// The response to a registration says if nothing has changed. Only `solder service add` asks
    /// for this.
    pub(super) reports_unchanged: bool,
    /// Whether maintenance starts or ends.
    pub(super) enable: Option<bool>,
    /// The reason for maintenance, or the output of a check.
    pub(super) note: String,
}

/// The parameters that decide which rows a result has.
#[derive(Default, Hash)]
pub(super) struct Selection {
    pub(super) tags: Vec<String>,
    pub(super) passing_only: bool,
    /// Boards have no metadata, so such a query selects nothing.
    pub(super) requires_node_meta: bool,
    pub(super) filter: Filter,
}

impl Parameters {
    pub(super) fn parse(query: &str) -> Result<Parameters, ConsulError> {
        let pairs = input::percent::decode_query(query).map_err(|_| ConsulError::BadEscape)?;

        let mut parameters = Parameters::default();
        for (name, value) in pairs {
            parameters.set(&name, value)?;
        }

        if parameters.wait.is_zero() {
            parameters.wait = DEFAULT_WAIT;
        }
        Ok(parameters)
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), ConsulError> {
        let invalid = |expected| ConsulError::InvalidParameter { name: name.to_owned(), expected };
        let boolean = || input::parse_bool(&value).ok_or_else(|| invalid("true or false"));

        match name {
            "passing" => self.selection.passing_only = value.is_empty() || boolean()?,
            "consistent" => self.is_consistent = value.is_empty() || boolean()?,
            "replace-existing-checks" => self.replaces_checks = value.is_empty() || boolean()?,
            "report-unchanged" => self.reports_unchanged = true,
            // Some libraries send the options that are not set, without a value.
            _ if value.is_empty() => {}

            "tag" => self.selection.tags.push(value),
            "node-meta" => self.selection.requires_node_meta = true,
            "filter" => self.selection.filter.add(&value)?,

            "index" => self.index = value.parse().map_err(|_| invalid("a whole number"))?,
            "hash" => self.content_hash = Some(value),
            "wait" => {
                let wait = input::parse_duration(&value, input::SECOND);
                self.wait = wait.map_err(|_| invalid("a duration such as 30s"))?.min(WAIT_MAX);
            }

            "format" => self.wants_text = value == "text",
            "enable" => self.enable = Some(boolean()?),
            "reason" | "note" => self.note = value,

            "dc" if !value.eq_ignore_ascii_case(DATACENTER) => {
                return Err(ConsulError::UnknownDatacenter { name: value });
            }
            "ns" | "partition" if matches!(value.as_str(), "default" | "*") => {}
            "ns" | "partition" | "peer" | "sameness-group" => {
                return Err(invalid("omitted. Solder has no namespaces, partitions or peerings"));
            }
            _ => {}
        }
        Ok(())
    }
}
