//! Checks the order in time: a call that was answered before another one was made has taken effect
//! before it.

use solder_base::types::Revision;

use super::super::Verdict;
use super::super::history::{Call, Op};
use super::super::truth::EMPTY;
use super::effects::Effects;

/// For each call, the newest revision that any client had been told when the call was made. A
/// revision is told only after it is committed, so this includes the answers to serializable reads.
pub(super) fn floors(calls: &[Call]) -> Vec<Revision> {
    let mut told: Vec<(u64, Revision)> = calls
        .iter()
        .filter_map(|call| {
            call.answered.as_ref().and_then(|(at, answer)| Some((*at, answer.header()?)))
        })
        .collect();
    told.sort_unstable();
    let mut told = told.into_iter().peekable();
    let mut floor = EMPTY;
    calls
        .iter()
        .map(|call| {
            while let Some((_, revision)) = told.next_if(|(at, _)| *at < call.invoked) {
                floor = floor.max(revision);
            }
            floor
        })
        .collect()
}

/// `newest` is the last revision of all, if it is known.
pub(super) fn check(
    calls: &[Call],
    floors: &[Revision],
    effects: &Effects<'_>,
    newest: Option<Revision>,
) -> Verdict {
    for (number, (call, &floor)) in calls.iter().zip(floors).enumerate() {
        check_call(call, floor, effects.made(number), newest)
            .map_err(|why| format!("{call}: {why}"))?;
    }
    Ok(())
}

fn check_call(
    call: &Call,
    floor: Revision,
    made: Option<Revision>,
    newest: Option<Revision>,
) -> Verdict {
    if let Some(made) = made {
        return match made > floor {
            true => Ok(()),
            false => Err(format!(
                "took effect in revision {made}, but {floor} had been told before it was asked"
            )),
        };
    }
    let Some(header) = call.answer().and_then(|answer| answer.header()) else { return Ok(()) };
    if newest.is_some_and(|newest| header > newest) {
        return Err(format!("answered at revision {header}, which no member has"));
    }
    let may_be_stale = matches!(call.op, Op::Get { serializable: true, .. });
    if header < if may_be_stale { EMPTY } else { floor } {
        return Err(format!(
            "stale: answered at revision {header}, but {floor} had been told before it was asked"
        ));
    }
    Ok(())
}
