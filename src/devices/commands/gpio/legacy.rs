//! Explains and removes an output's stored [`Combine`] mode.

use serde::{Serialize, Serializer};
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::CliResult;
use solder_cli_base::terminal::escape_line;
use solder_device_logic::{
    Automation, Combine, DeviceName, DeviceState, OutputKey, Overview, describe_stored,
};

use super::output_key;
use crate::suggestions::quote;

/// The mode that an output has without its key `combine`.
#[derive(Serialize)]
struct ModeReport {
    output: String,
    #[serde(serialize_with = "serialize_mode")]
    combine: Combine,
}

impl Report for ModeReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("{} now has no stored combine mode", self.output));
    }
}

fn serialize_mode<S: Serializer>(mode: &Combine, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(mode)
}

pub(super) async fn remove_mode(
    key: &OutputKey,
    overview: &Overview,
    session: &Session,
) -> CliResult {
    let changed = output_key::commit(&output_key::plan(key, None, overview)?, session).await?;

    let combine = key.state_after(None, overview).map(|state| state.mode()).unwrap_or_default();
    let report = ModeReport { output: key.output.to_string(), combine };
    session.printer().print_change(&report, changed)?;
    note_mode(key, None, overview);
    Ok(())
}

/// Lists the automations that remain after `key` has changed to `value`, if they do not combine
/// as rules do.
pub(super) fn note_mode(key: &OutputKey, value: Option<&str>, overview: &Overview) {
    let Some(state) = key.state_after(value, overview) else { return };
    let Some(mode) = state.conflicting_mode() else { return };

    errln!(
        "Note: {} combines these automations with `{mode}` ({}):\n{}\nTo change that, replace them \
         with `solder gpio rule`. For a safety cutoff, use `solder gpio limit`.",
        key.output,
        mode.meaning(),
        list_automations(&state)
    );
}

/// Says how to replace the automations that keep an output from getting a new rule or wire.
pub(super) fn replacement_advice(output: &DeviceName, state: &DeviceState) -> String {
    let output = quote(output);
    format!(
        "{}\nHold the output off with `solder gpio set {output} off --keep`, and remove each \
         automation with `solder gpio automations remove INPUT {output}`. Add a rule for each \
         reason to be on, and a limit for each safety cutoff. Then run \
         `solder gpio set {output} auto`.",
        list_automations(state)
    )
}

/// Buttons send commands, so the mode does not apply to them.
fn list_automations(state: &DeviceState) -> String {
    let mut lines = Vec::new();
    for (part, value) in state.automation_keys() {
        if !Automation::parse(&part, value).is_ok_and(|automation| automation.is_button()) {
            lines.push(format!(
                "  {}: {}",
                part.automation_id(),
                escape_line(&describe_stored(&part, value))
            ));
        }
    }
    lines.join("\n")
}
