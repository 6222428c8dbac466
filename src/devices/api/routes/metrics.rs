//! The Prometheus metrics of this board's own devices.
//!
//! A report is the state that a device publishes in the store. The report budget limits the bytes
//! that reports may write per day, to protect the SD card.

use solder_api::codec::prometheus::{MetricsWriter, escape, metrics};
use solder_base::types::KeyRange;
use solder_device_logic::{Level, Report, UNKNOWN};

use super::{Api, Caller, Need, View, view};

/// Writes the report budget, and the states of the devices that the client may read.
pub(crate) async fn write_metrics(api: &Api, caller: &Caller, page: &mut MetricsWriter) {
    let Some(devices) = view(api).ok().and_then(View::agent) else { return };

    let reported = devices.report_stats();
    metrics! { page,
        counter "solder_device_reports_bytes_total" = reported.bytes, "Bytes that this member's devices have written to the WAL since Solder started.";
        gauge "solder_device_reports_limit_bytes_per_day" = reported.bytes_per_day, "Bytes that this member's devices may write per day (--device-report-bytes).";
    }

    let board = api.member.name();
    let mut known = Vec::new();
    let mut levels = Vec::new();
    let mut values = Vec::new();
    for (name, report) in devices.reports().await {
        // A report without a line only carries an error about an unknown device name.
        if report.device.line.is_empty() || !may_read(api, caller, &board, &name).await {
            continue;
        }

        let labels = || device_labels(&board, &name, &report);
        known.push((labels(), f64::from(report.shown_state() != UNKNOWN)));
        if let Some(level) = Level::parse(report.shown_state()) {
            levels.push((labels(), level.fraction()));
        }
        if let Ok(value) = report.state.parse::<f64>() {
            values.push((labels(), value));
        }
    }

    metrics! { page,
        gauges "solder_device_up" = known, "Whether the state of a device is known.";
        gauges "solder_device_state" = levels, "The level of an input or output, from 0 (off) to 1 (on).";
        gauges "solder_device_value" = values, "The value of a sensor or counter.";
    }
}

async fn may_read(api: &Api, caller: &Caller, board: &str, name: &str) -> bool {
    let state_key = KeyRange::single(format!("devices/{board}/{name}").as_bytes());
    api.require(caller, Need::Read(state_key)).await.is_ok()
}

fn device_labels(board: &str, name: &str, report: &Report) -> String {
    let board = escape(board);
    let name = escape(name);
    let unit = escape(&report.device.unit);
    format!("board=\"{board}\",device=\"{name}\",unit=\"{unit}\"")
}
