//! The server side of the web UI's rule editor: lists an output's rules and its limit as
//! [`RuleFields`], and checks and stores edits.
//!
//! A *source* selects one of the output's keys. It is a [`KeyPart::automation_id`], `limit` or
//! `combine`.

use serde::{Deserialize, Serialize};
use serde_json::json;
use solder_base::types::{KeyRange, PutRequest, Revision, TxnOp, TxnRequest};
use solder_cluster::auth::Need;
use solder_device_logic::{
    Automation, Combine, DeviceName, DeviceState, Gate, KeyPart, Limit, Overview, Rule, txn,
};

use super::condition_fields::ConditionFields;
use super::rule_fields::RuleFields;
use super::{
    Api, ApiError, ApiResult, Caller, Code, Exchange, HandlerResult, bad_request, overview,
};
use crate::codec::text::{read_json, send_json};

const LIMIT_SOURCE: &str = "limit";

/// The part of a `devices` event that describes an output's rules.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RuleListing {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stored_rules: Vec<StoredRule>,
    /// One entry for each of `Control::limits`, which may differ from the stored limit. An entry is
    /// `None` if only a newer version can parse the condition.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    enforced_conditions: Vec<Option<ConditionFields>>,
}

/// A rule, a button or a limit.
#[derive(Serialize)]
struct StoredRule {
    source: String,
    value: String,
    /// `None` if the value is invalid.
    fields: Option<RuleFields>,
}

impl RuleListing {
    pub(super) fn new(state: &DeviceState) -> RuleListing {
        let mut listing = RuleListing::default();
        for (part, value) in state.automation_keys() {
            listing.add(part.automation_id(), &part, value);
        }
        if let Some(value) = &state.limit {
            listing.add(LIMIT_SOURCE.to_owned(), &KeyPart::Limit, value);
        }

        for status in state.control.iter().flat_map(|control| &control.limits) {
            let gate = Gate::parse(&status.condition).ok();
            listing.enforced_conditions.push(ConditionFields::from_gates(gate.as_slice()).pop());
        }
        listing
    }

    fn add(&mut self, source: String, part: &KeyPart, value: &str) {
        let fields = RuleFields::parse(part, value).ok();
        self.stored_rules.push(StoredRule { source, value: value.to_owned(), fields });
    }
}

pub(super) fn parse_source(source: &str) -> KeyPart {
    match source {
        LIMIT_SOURCE => KeyPart::Limit,
        "combine" => KeyPart::Combine,
        source => KeyPart::from_automation_id(source),
    }
}

/// Checks a value for one of the output's keys, and returns its normal form.
pub(super) fn normalize(
    overview: &Overview,
    output: &DeviceName,
    part: &KeyPart,
    value: &str,
) -> ApiResult<String> {
    match part {
        KeyPart::Limit => {
            let limit = Limit::parse(value).map_err(bad_request)?;
            overview.check_limit(output, &limit).map_err(bad_request)?;
            Ok(limit.to_string())
        }
        KeyPart::Combine => {
            let mode = Combine::parse(value).map_err(bad_request)?;
            overview.check_mode(output, mode).map_err(bad_request)?;
            Ok(mode.to_string())
        }
        _ => {
            let automation = Automation::parse(part, value).map_err(bad_request)?;
            overview.check_automation(output, part, &automation).map_err(bad_request)?;
            Ok(automation.to_string())
        }
    }
}

#[derive(Deserialize)]
struct EditRequest {
    output: String,
    #[serde(flatten)]
    action: EditAction,
}

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "lowercase")]
enum EditAction {
    /// Adds a named rule or the limit.
    Add {
        fields: RuleFields,
    },
    Replace {
        shown: Shown,
        fields: RuleFields,
    },
    Pause {
        shown: Shown,
    },
    Resume {
        shown: Shown,
    },
    Remove {
        shown: Shown,
    },
}

/// A key as the user saw it. An edit fails if the key has another value by now.
#[derive(Deserialize, Serialize)]
struct Shown {
    source: String,
    value: String,
}

/// Handles an [`EditRequest`]. Responds with the new [`Shown`], or with `null` after a removal.
pub(super) async fn post_edit(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let request: EditRequest =
        serde_json::from_value(read_json(exchange).await?).map_err(bad_request)?;
    let output =
        DeviceName::parse(&request.output).ok_or_else(|| bad_request("invalid device name"))?;

    let mut edit = Edit { api, caller, output, txn: TxnRequest::default() };
    let written = match &request.action {
        EditAction::Add { fields } => Some(edit.add(fields).await?),
        EditAction::Replace { shown, fields } => Some(edit.replace(shown, fields).await?),
        EditAction::Pause { shown } => Some(edit.set_paused(shown, true).await?),
        EditAction::Resume { shown } => Some(edit.set_paused(shown, false).await?),
        EditAction::Remove { shown } => {
            edit.remove(shown).await?;
            None
        }
    };

    if !api.write_txn(caller, edit.txn).await?.succeeded {
        return Err(conflict("another client has just changed this output. Try again").into());
    }
    send_json(exchange, json!(written)).await
}

/// Builds one transaction, which succeeds only if no key that the edit has read changes.
struct Edit<'a> {
    api: &'a Api,
    caller: &'a Caller,
    output: DeviceName,
    txn: TxnRequest,
}

impl Edit<'_> {
    async fn add(&mut self, fields: &RuleFields) -> HandlerResult<Shown> {
        let (part, if_taken) = match fields.name() {
            Some(name) => {
                Rule::check_name(name).map_err(bad_request)?;
                let if_taken = format!(
                    "a rule named {name} already exists. Choose another name, or edit that rule"
                );
                (KeyPart::Rule(name.to_owned()), if_taken)
            }
            None => (KeyPart::Limit, "this output already has a limit. Edit that limit".to_owned()),
        };
        if self.read(&part).await?.is_some() {
            return Err(conflict(if_taken).into());
        }

        let keeps_lease = false;
        self.put(&part, &fields.to_text().map_err(bad_request)?, keeps_lease).await
    }

    async fn replace(&mut self, shown: &Shown, fields: &RuleFields) -> HandlerResult<Shown> {
        // A renamed rule moves to another key.
        if fields.name() != parse_source(&shown.source).rule_name() {
            self.remove(shown).await?;
            return self.add(fields).await;
        }

        let part = self.require_unchanged(shown).await?;
        let keeps_lease = part != KeyPart::Limit;
        self.put(&part, &fields.to_text().map_err(bad_request)?, keeps_lease).await
    }

    async fn set_paused(&mut self, shown: &Shown, is_paused: bool) -> HandlerResult<Shown> {
        let part = self.require_unchanged(shown).await?;
        if !part.is_automation() {
            return Err(bad_request("only a rule or a button can be paused").into());
        }

        let stored = Automation::parse(&part, &shown.value).map_err(bad_request)?;
        let keeps_lease = true;
        self.put(&part, &Automation { is_paused, ..stored }.to_string(), keeps_lease).await
    }

    async fn remove(&mut self, shown: &Shown) -> ApiResult {
        let part = self.require_unchanged(shown).await?;
        let range = KeyRange::single(self.output.key(&part));
        self.api.require(self.caller, Need::Delete(range.clone())).await?;

        self.txn.success.push(txn::delete(range));
        Ok(())
    }

    /// Authorizes and checks a value, and adds it to the transaction.
    async fn put(&mut self, part: &KeyPart, text: &str, keeps_lease: bool) -> HandlerResult<Shown> {
        self.put_unchecked(part, text, keeps_lease).await?;

        // The checks depend on the mode, so the mode must not change until the commit.
        self.guard(&KeyPart::Combine).await?;
        let is_linearizable = true;
        let overview = overview(self.api, self.caller, is_linearizable).await?;
        normalize(&overview, &self.output, part, text)?;
        if *part == KeyPart::Limit {
            return Ok(Shown { source: LIMIT_SOURCE.to_owned(), value: text.to_owned() });
        }

        let automation = Automation::parse(part, text).map_err(bad_request)?;
        if overview.must_store_any(&self.output, part, &automation) {
            let keeps_lease = false;
            self.put_unchecked(&KeyPart::Combine, &Combine::Any.to_string(), keeps_lease).await?;
        }
        Ok(Shown { source: part.automation_id(), value: text.to_owned() })
    }

    /// Like `put`, but checks only the client's permissions.
    async fn put_unchecked(&mut self, part: &KeyPart, text: &str, ignore_lease: bool) -> ApiResult {
        let key = self.output.key(part);
        self.api.authorize_put(self.caller, &key, text.as_bytes()).await?;

        let put = PutRequest { key, value: text.into(), ignore_lease, ..PutRequest::default() };
        self.txn.success.push(TxnOp::Put(put));
        Ok(())
    }

    async fn require_unchanged(&mut self, shown: &Shown) -> ApiResult<KeyPart> {
        let part = parse_source(&shown.source);
        let noun = if part == KeyPart::Limit { "limit" } else { "rule" };

        match self.read(&part).await? {
            Some(value) if value == shown.value => Ok(part),
            Some(_) => Err(conflict(format!(
                "another client has changed this {noun}. Close this dialog to see the change, and \
                 try again"
            ))),
            None => Err(conflict(format!("another client has removed this {noun}"))),
        }
    }

    /// Like `guard`, for a key that the response reveals.
    async fn read(&mut self, part: &KeyPart) -> ApiResult<Option<String>> {
        let range = KeyRange::single(self.output.key(part));
        self.api.require(self.caller, Need::Read(range)).await?;
        self.guard(part).await
    }

    /// Returns a key's value, and makes the transaction fail if the key changes.
    async fn guard(&mut self, part: &KeyPart) -> ApiResult<Option<String>> {
        let key = self.output.key(part);
        let range = KeyRange::single(key.clone());
        let (rows, _) = self.api.member.read_matching(range, Revision(0), |_| true).await?;

        let revision = rows.first().map_or(Revision(0), |row| row.rev.main);
        self.txn.compare.extend(txn::if_unchanged(key, revision, Vec::new()).compare);
        Ok(rows.first().map(|row| String::from_utf8_lossy(&row.value).into_owned()))
    }
}

fn conflict(reason: impl Into<String>) -> ApiError {
    ApiError::new(Code::FailedPrecondition, reason.into())
}
