//! The Prometheus metrics of this board's own devices.

use solder_base::types::KeyRange;
use solder_control::device::{Level, Report, UNKNOWN};

use super::{Api, Caller, Need, View};
use crate::api::codec::prometheus::{MetricsWriter, escape, metrics};

/// Writes the report budget, and the states of the devices that the client may read.
pub(crate) async fn write_metrics(api: &Api, caller: &Caller, page: &mut MetricsWriter) {
    let Some(devices) = api.devices.as_ref().and_then(View::agent) else { return };
    let reported = devices.report_stats();
    metrics! { page,
        counter "solder_device_reports_bytes_total" = reported.bytes, "Bytes that this member's devices have written to the WAL since Solder started.";
        gauge "solder_device_reports_limit_bytes_per_day" = reported.bytes_per_day, "Bytes that this member's devices may write per day (--device-report-bytes).";
    }
    let (board, mut readable) = (api.member.name(), Vec::new());
    for (name, report) in devices.reports().await {
        let need = Need::Read(KeyRange::single(format!("devices/{board}/{name}").as_bytes()));
        if !report.device.line.is_empty() && api.require(caller, need).await.is_ok() {
            readable.push((name, report));
        }
    }
    let (board, readable) = (&*board, &readable);
    let samples = |value: fn(&Report) -> Option<f64>| {
        readable.iter().filter_map(move |(name, report)| {
            let [board, name, unit] = [board, name, &report.device.unit].map(escape);
            Some((format!("board=\"{board}\",device=\"{name}\",unit=\"{unit}\""), value(report)?))
        })
    };
    metrics! { page,
        gauges "solder_device_up" = samples(|report| Some((report.state != UNKNOWN).into())), "Whether the state of a device is known.";
        gauges "solder_device_state" = samples(|report| Level::parse(&report.state).map(Level::fraction)), "The level of an input or output, from 0 (off) to 1 (on).";
        gauges "solder_device_value" = samples(|report| report.state.parse().ok()), "The value of a sensor or counter.";
    }
}
