//! Parses the arguments of a script command into requests. The parent module documents the syntax.
//!
//! A *golden script* is a text file of commands, each followed by its expected output. The store's
//! commands follow etcd's requests, as in `put a 1 lease=7 prev_kv`, `range a z limit=2` or `txn
//! "if version a = 1" "then delete a"`.

use std::collections::{BTreeMap, VecDeque};
use std::str::FromStr;

use goldenscript::Argument;
use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, Bytes, Compare, CompareResult, CompareValue,
    DeleteRangeRequest, KeyRange, LeaseId, NodeId, PutRequest, RangeRequest, Revision, SortOrder,
    SortTarget, TxnOp, TxnRequest,
};
use solder_mvcc::store::SliceLimits;

use super::ScriptResult;
use crate::mvcc::store::fixture::LIMITS;

/// The arguments that have not been parsed yet. Each method removes those that it parses.
#[derive(Debug, Default)]
pub(super) struct Arguments {
    positional: VecDeque<String>,
    named: BTreeMap<String, String>,
}

// Single arguments.
impl Arguments {
    pub(super) fn new(arguments: &[Argument]) -> ScriptResult<Arguments> {
        let mut args = Arguments::default();
        for argument in arguments {
            match argument {
                Argument::Positional(value) => args.positional.push_back(value.clone()),
                Argument::KeyValue(name, value) => {
                    args.named.insert(name.clone(), value.clone());
                }
                other => return Err(format!("unsupported argument {other}").into()),
            }
        }
        Ok(args)
    }

    /// Splits a quoted clause of a transaction, such as "then put a 1 lease=7".
    fn from_clause(clause: &str) -> Arguments {
        let mut args = Arguments::default();
        for word in clause.split_whitespace() {
            let is_operator = word == "=" || word == "!=";
            match word.split_once('=') {
                Some((name, value)) if !is_operator => {
                    args.named.insert(name.to_owned(), value.to_owned());
                }
                _ => args.positional.push_back(word.to_owned()),
            }
        }
        args
    }

    pub(super) fn has_positional(&self) -> bool {
        !self.positional.is_empty()
    }

    /// Parses the next positional argument.
    pub(super) fn required<T: FromStr>(&mut self) -> ScriptResult<T> {
        Ok(self.optional()?.ok_or("missing argument")?)
    }

    /// Parses the next positional argument, if there is one.
    pub(super) fn optional<T: FromStr>(&mut self) -> ScriptResult<Option<T>> {
        self.positional.pop_front().map(parse).transpose()
    }

    /// Parses the argument `name=VALUE`, if it is present.
    pub(super) fn named<T: FromStr>(&mut self, name: &str) -> ScriptResult<Option<T>> {
        self.named.remove(name).map(parse).transpose()
    }

    /// A flag looks like a positional argument, so parse flags first.
    fn flag(&mut self, name: &str) -> bool {
        let is_present = self.positional.iter().any(|argument| argument == name);
        self.positional.retain(|argument| argument != name);
        is_present
    }

    fn word(&mut self) -> ScriptResult<String> {
        self.required()
    }

    fn bytes(&mut self) -> ScriptResult<Bytes> {
        Ok(self.word()?.into_bytes().into())
    }

    fn bytes_or_empty(&mut self) -> Bytes {
        self.positional.pop_front().unwrap_or_default().into_bytes().into()
    }

    fn named_revision(&mut self, name: &str) -> ScriptResult<Revision> {
        Ok(Revision(self.named(name)?.unwrap_or(0)))
    }

    pub(super) fn reject_rest(self) -> ScriptResult<()> {
        if self.has_positional() || !self.named.is_empty() {
            return Err(format!("unexpected {self:?}").into());
        }
        Ok(())
    }
}

// Requests.
impl Arguments {
    pub(super) fn key_range(&mut self) -> ScriptResult<KeyRange> {
        Ok(KeyRange::new(self.bytes()?, self.bytes_or_empty()))
    }

    /// The store returns a large result in slices. `slice=ROWS` sets the most rows in each.
    pub(super) fn slice_limits(&mut self) -> ScriptResult<SliceLimits> {
        Ok(SliceLimits { rows: self.named("slice")?.unwrap_or(LIMITS.rows), ..LIMITS })
    }

    pub(super) fn put_request(&mut self) -> ScriptResult<PutRequest> {
        Ok(PutRequest {
            prev_kv: self.flag("prev_kv"),
            ignore_value: self.flag("ignore_value"),
            ignore_lease: self.flag("ignore_lease"),
            key: self.bytes()?,
            value: self.bytes_or_empty(),
            lease: self.named("lease")?.map_or(LeaseId::NONE, LeaseId),
        })
    }

    pub(super) fn delete_request(&mut self) -> ScriptResult<DeleteRangeRequest> {
        Ok(DeleteRangeRequest { prev_kv: self.flag("prev_kv"), range: self.key_range()? })
    }

    pub(super) fn range_request(&mut self) -> ScriptResult<RangeRequest> {
        Ok(RangeRequest {
            keys_only: self.flag("keys_only"),
            count_only: self.flag("count_only"),
            range: self.key_range()?,
            limit: self.named("limit")?.unwrap_or(0),
            revision: self.named_revision("rev")?,
            sort_order: self.sort_order()?,
            sort_target: self.sort_target()?,
            min_mod_revision: self.named_revision("min_mod")?,
            max_mod_revision: self.named_revision("max_mod")?,
            min_create_revision: self.named_revision("min_create")?,
            max_create_revision: self.named_revision("max_create")?,
        })
    }

    fn sort_order(&mut self) -> ScriptResult<SortOrder> {
        match self.named.remove("order").as_deref() {
            None => Ok(SortOrder::None),
            Some("ascend") => Ok(SortOrder::Ascend),
            Some("descend") => Ok(SortOrder::Descend),
            Some(other) => Err(format!("unknown sort order {other}").into()),
        }
    }

    fn sort_target(&mut self) -> ScriptResult<SortTarget> {
        match self.named.remove("target").as_deref() {
            None => Ok(SortTarget::Key),
            Some("version") => Ok(SortTarget::Version),
            Some("create") => Ok(SortTarget::Create),
            Some("mod") => Ok(SortTarget::Mod),
            Some("value") => Ok(SortTarget::Value),
            Some(other) => Err(format!("unknown sort target {other}").into()),
        }
    }

    pub(super) fn txn_request(&mut self) -> ScriptResult<TxnRequest> {
        let mut txn = TxnRequest::default();
        while let Some(text) = self.positional.pop_front() {
            let mut clause = Arguments::from_clause(&text);
            match clause.word()?.as_str() {
                "if" => txn.compare.push(clause.compare()?),
                "then" => txn.success.push(clause.txn_op()?),
                "else" => txn.failure.push(clause.txn_op()?),
                other => return Err(format!("expected if, then or else, not {other}").into()),
            }
            clause.reject_rest()?;
        }
        Ok(txn)
    }

    fn compare(&mut self) -> ScriptResult<Compare> {
        let target = self.word()?;
        let range = KeyRange::single(self.bytes()?);
        let result = match self.word()?.as_str() {
            "=" => CompareResult::Equal,
            "!=" => CompareResult::NotEqual,
            ">" => CompareResult::Greater,
            "<" => CompareResult::Less,
            other => return Err(format!("unknown operator {other}").into()),
        };
        let value = match target.as_str() {
            "version" => CompareValue::Version(self.required()?),
            "create" => CompareValue::Create(Revision(self.required()?)),
            "mod" => CompareValue::Mod(Revision(self.required()?)),
            "lease" => CompareValue::Lease(LeaseId(self.required()?)),
            "value" => CompareValue::Value(self.bytes()?),
            other => return Err(format!("unknown comparison target {other}").into()),
        };
        Ok(Compare { range, result, value })
    }

    fn txn_op(&mut self) -> ScriptResult<TxnOp> {
        match self.word()?.as_str() {
            "put" => Ok(TxnOp::Put(self.put_request()?)),
            "delete" => Ok(TxnOp::DeleteRange(self.delete_request()?)),
            "range" => Ok(TxnOp::Range(self.range_request()?)),
            other => Err(format!("unknown operation {other}").into()),
        }
    }

    pub(super) fn alarm_request(&mut self) -> ScriptResult<AlarmRequest> {
        let action = if self.flag("off") { AlarmAction::Deactivate } else { AlarmAction::Activate };
        let kind = match self.word()?.as_str() {
            "nospace" => AlarmKind::NoSpace,
            "corrupt" => AlarmKind::Corrupt,
            other => return Err(format!("unknown alarm {other}").into()),
        };
        Ok(AlarmRequest { action, member: NodeId(1), kind })
    }
}

fn parse<T: FromStr>(text: String) -> ScriptResult<T> {
    text.parse().map_err(|_| format!("invalid argument {text}").into())
}
