//! The server side of the web UI's rule editor: lists an output's rules and its limit as
//! [`RuleFields`], and stores edits through [`Overview::plan`].
//!
//! A *source* selects one of the output's keys. It is a [`KeyPart::automation_id`], `limit` or
//! `combine`.

use serde::{Deserialize, Serialize};
use serde_json::json;
use solder_api::codec::text::{read_json, send_json};
use solder_auth::Need;
use solder_base::types::{KeyRange, LeaseId, Revision, TxnOp};
use solder_device_logic::{
    Automation, DeviceName, DeviceState, Edit, KeyPart, OutputKey, Overview, Plan, Rule,
    RuleCondition,
};

use super::condition_fields::ConditionFields;
use super::rule_fields::RuleFields;
use super::{
    Api, ApiError, ApiResult, Caller, Code, Exchange, HandlerResult, bad_request, overview,
};

const LIMIT_SOURCE: &str = "limit";
const COMBINE_SOURCE: &str = "combine";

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
            let condition = RuleCondition::parse(&status.condition).ok();
            listing
                .enforced_conditions
                .push(ConditionFields::from_conditions(condition.as_slice()).pop());
        }
        listing
    }

    fn add(&mut self, source: String, part: &KeyPart, value: &str) {
        let fields = RuleFields::parse(part, value).ok();
        self.stored_rules.push(StoredRule { source, value: value.to_owned(), fields });
    }
}

fn parse_source(source: &str) -> KeyPart {
    match source {
        LIMIT_SOURCE => KeyPart::Limit,
        COMBINE_SOURCE => KeyPart::Combine,
        source => KeyPart::from_automation_id(source),
    }
}

fn source_of(part: &KeyPart) -> String {
    match part {
        KeyPart::Limit => LIMIT_SOURCE.to_owned(),
        KeyPart::Combine => COMBINE_SOURCE.to_owned(),
        part => part.automation_id(),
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
pub(crate) async fn post_edit(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let request: EditRequest =
        serde_json::from_value(read_json(exchange).await?).map_err(bad_request)?;
    let output =
        DeviceName::parse(&request.output).ok_or_else(|| bad_request("invalid device name"))?;

    let is_linearizable = true;
    let overview = overview(api, caller, is_linearizable).await?;
    let editor = Editor { api, caller, output, overview };
    let (part, plan) = match &request.action {
        EditAction::Add { fields } => editor.add(fields).await?,
        EditAction::Replace { shown, fields } => editor.replace(shown, fields).await?,
        EditAction::Pause { shown } => editor.set_paused(shown, true).await?,
        EditAction::Resume { shown } => editor.set_paused(shown, false).await?,
        EditAction::Remove { shown } => editor.remove(shown).await?,
    };

    editor.commit(&plan).await?;
    let written = plan.value.map(|value| Shown { source: source_of(&part), value });
    send_json(exchange, json!(written)).await
}

/// Turns the requests for one output into plans.
struct Editor<'a> {
    api: &'a Api,
    caller: &'a Caller,
    output: DeviceName,
    overview: Overview,
}

/// A plan, and the key that it writes.
type Planned = ApiResult<(KeyPart, Plan)>;

impl Editor<'_> {
    async fn add(&self, fields: &RuleFields) -> Planned {
        let key = self.read_unused(fields.name()).await?;
        let value = fields.to_text(&self.overview).map_err(bad_request)?;
        self.put(key, &value).await
    }

    async fn replace(&self, shown: &Shown, fields: &RuleFields) -> Planned {
        let key = self.read_unchanged(shown).await?;
        let value = &fields.to_text(&self.overview).map_err(bad_request)?;

        match (key.part.rule_name(), fields.name()) {
            (old_name, name) if old_name == name => self.put(key, value).await,
            (Some(_), Some(name)) => {
                let renamed = self.read_unused(Some(name)).await?;
                self.api.authorize_put(self.caller, &renamed.key(), value.as_bytes()).await?;
                Ok((renamed.part, self.plan(&key, Edit::Rename { name, value })?))
            }
            _ => Err(bad_request("only a named rule has a name")),
        }
    }

    async fn set_paused(&self, shown: &Shown, is_paused: bool) -> Planned {
        let key = self.read_unchanged(shown).await?;
        if !key.part.is_automation() {
            return Err(bad_request("only a rule or a button can be paused"));
        }

        let stored = Automation::parse(&key.part, &shown.value).map_err(bad_request)?;
        self.put(key, &Automation { is_paused, ..stored }.to_string()).await
    }

    async fn remove(&self, shown: &Shown) -> Planned {
        let key = self.read_unchanged(shown).await?;
        let plan = self.plan(&key, Edit::Remove)?;
        Ok((key.part, plan))
    }

    /// The checks come after the permission, because they take a hidden device for a missing one.
    async fn put(&self, key: OutputKey, value: &str) -> Planned {
        self.api.authorize_put(self.caller, &key.key(), value.as_bytes()).await?;
        let plan = self.plan(&key, Edit::Put(value))?;
        Ok((key.part, plan))
    }

    fn plan(&self, key: &OutputKey, edit: Edit) -> ApiResult<Plan> {
        self.overview.plan(key, edit).map_err(bad_request)
    }

    /// A plan may write more than the key in the request, so each of its writes is authorized.
    async fn commit(&self, plan: &Plan) -> ApiResult {
        let txn = plan.txn();
        for op in &txn.success {
            match op {
                TxnOp::Put(put) => {
                    self.api.authorize_put(self.caller, &put.key, &put.value).await?
                }
                TxnOp::DeleteRange(delete) => {
                    self.api.require(self.caller, Need::Delete(delete.range.clone())).await?
                }
                TxnOp::Range(_) => {}
                TxnOp::Txn(_) => unreachable!("a plan has no nested transaction"),
            }
        }

        if !self.api.write_txn(self.caller, txn).await?.succeeded {
            return Err(conflict("another client has just changed this output. Try again"));
        }
        Ok(())
    }

    /// Reads the key of a new rule with this name, or else of a new limit.
    async fn read_unused(&self, name: Option<&str>) -> ApiResult<OutputKey> {
        let (part, if_taken) = match name {
            Some(name) => {
                Rule::check_name(name).map_err(bad_request)?;
                let if_taken = format!(
                    "a rule named {name} already exists. Choose another name, or edit that rule"
                );
                (KeyPart::Rule(name.to_owned()), if_taken)
            }
            None => (KeyPart::Limit, "this output already has a limit. Edit that limit".to_owned()),
        };

        let key = self.read(part).await?;
        if key.value.is_some() { Err(conflict(if_taken)) } else { Ok(key) }
    }

    async fn read_unchanged(&self, shown: &Shown) -> ApiResult<OutputKey> {
        let key = self.read(parse_source(&shown.source)).await?;
        let noun = if key.part == KeyPart::Limit { "limit" } else { "rule" };

        match &key.value {
            Some(value) if *value == shown.value => Ok(key),
            Some(_) => Err(conflict(format!(
                "another client has changed this {noun}. Check the change, and try again"
            ))),
            None => Err(conflict(format!("another client has removed this {noun}"))),
        }
    }

    async fn read(&self, part: KeyPart) -> ApiResult<OutputKey> {
        let range = KeyRange::single(self.output.key(&part));
        self.api.require(self.caller, Need::Read(range.clone())).await?;
        let (rows, _) = self.api.member.read_matching(range, Revision(0), |_| true).await?;

        let row = rows.first();
        Ok(OutputKey {
            output: self.output.clone(),
            part,
            value: row.map(|row| String::from_utf8_lossy(&row.value).into_owned()),
            mod_revision: row.map_or(Revision(0), |row| row.rev.main),
            lease: row.map_or(LeaseId::NONE, |row| row.lease),
        })
    }
}

fn conflict(reason: impl Into<String>) -> ApiError {
    ApiError::new(Code::FailedPrecondition, reason.into())
}
