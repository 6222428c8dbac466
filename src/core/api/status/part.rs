//! What an extension adds to the status: its subjects, their conditions and causes, and what their
//! alerts need to know.

use futures_lite::future::ready;
use solder_base::signal::Boxed;
use solder_client::rpc::Condition;

use super::{BoardStatus, Cause, Causes, ClusterStatus, Consequence};
use crate::Api;
use crate::auth::Caller;
use crate::codec::prometheus::MetricsWriter;

/// What the reader of a status needs from its parts.
#[derive(Clone, Copy)]
pub enum ReadMode<'a> {
    /// All subjects. A part may wait for other machines.
    Probed,
    /// All subjects, as this board knows them now.
    Latest,
    /// Like `Latest`, but only the conditions are used, and the boards are in this state. A part may
    /// omit the subjects on which no condition depends.
    Conditions(&'a [BoardStatus]),
}

/// An extension's part of a [`ClusterStatus`].
///
/// A new condition needs none of the optional methods. It is then its own cause, and its alert ends
/// when the condition does.
pub trait StatusPart {
    /// The keys that a client must be allowed to read, in order to see all problems.
    fn prefixes(&self) -> &'static [&'static str];

    /// Reads the subjects that the client may see, and returns the problems of the read itself.
    fn read<'a>(
        &'a mut self,
        _: &'a Api,
        _: &'a Caller,
        _: ReadMode<'a>,
    ) -> Boxed<'a, Vec<Condition>> {
        Box::pin(ready(Vec::new()))
    }

    /// Returns a JSON object, whose fields become fields of the status.
    fn to_json(&self) -> String;

    /// Returns the conditions of the subjects. `has_alarm`: the store rejects puts.
    fn conditions(&self, boards: &[BoardStatus], has_alarm: bool) -> Vec<Condition>;

    /// Names what the headline must not hide, although it needs no attention.
    fn headline_notes(&self) -> Vec<String> {
        Vec::new()
    }

    /// Writes the cluster's metrics. Subjects that were not read have none, because a count of zero
    /// would be wrong.
    fn write_metrics(&self, _: &ClusterStatus, _: &mut MetricsWriter) {}

    fn explainer<'a>(&'a self) -> Option<Box<dyn Explainer<'a> + 'a>> {
        None
    }

    /// Tells whether the status cannot show if `alert` is resolved. Returns `None` if the alert is
    /// about no subject of this part. If several parts respond, the last one decides.
    fn is_unknown(&self, _alert: &Condition, _: &[BoardStatus]) -> Option<bool> {
        None
    }

    /// Tells whether a command keeps the subject of `alert` off.
    fn is_held_off(&self, _alert: &Condition) -> bool {
        false
    }

    /// Says what is true now that `alert` is resolved.
    fn describe_end(&self, _alert: &Condition) -> Option<String> {
        None
    }

    /// Tells whether the subject of a consequence is known to work again.
    fn has_ended(&self, _: &Consequence, _: &[BoardStatus]) -> bool {
        false
    }

    /// Starts or stops the watch for alerts that cannot wait for the next status.
    fn update_alarm_watch(&self, _: &Api, _: &mut Option<Box<dyn AlarmWatch>>) {}
}

/// Connects the conditions of a [`StatusPart`] with their causes.
pub trait Explainer<'a> {
    /// Returns the direct cause of one of the part's conditions.
    fn cause_of(&self, causes: &Causes<'a>, condition: &'a Condition) -> Option<Cause<'a>>;

    /// Describes one of the part's conditions as the effect of another problem.
    fn as_consequence(&self, condition: &Condition) -> Option<Consequence>;

    /// Returns the further effects of problems, each after its problem.
    fn consequences(&self, causes: &Causes<'a>) -> Vec<(&'a Condition, Consequence)>;
}

/// Notices immediately when an alert switch comes on.
pub trait AlarmWatch {
    /// Waits for a change, and returns the conditions that it has raised. Cancel-safe.
    fn changed(&mut self) -> Boxed<'_, Vec<Condition>>;
}
