//! Latency percentiles, and the JSON that the generator prints.

use std::time::Duration;

/// Every latency of a run, in microseconds.
#[derive(Default)]
pub struct Latencies(Vec<u32>);

impl Latencies {
    pub fn record(&mut self, latency: Duration) {
        self.0.push(latency.as_micros().try_into().unwrap_or(u32::MAX));
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn per_second(&self, elapsed: Duration) -> String {
        format!("{:.0}", self.count() as f64 / elapsed.as_secs_f64())
    }

    /// The percentiles in milliseconds, as a JSON object.
    pub fn percentiles(&mut self) -> String {
        self.0.sort_unstable();
        object(&[("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p999", 0.999), ("max", 1.0)].map(
            |(name, share)| {
                let rank = (self.count() as f64 * share).ceil() as usize;
                let micros = self.0.get(rank.saturating_sub(1)).copied().unwrap_or(0);
                (name, format!("{:.3}", f64::from(micros) / 1000.0))
            },
        ))
    }
}

/// The values are already JSON.
pub fn object(fields: &[(&str, String)]) -> String {
    let fields: Vec<_> =
        fields.iter().map(|(name, value)| format!(r#""{name}":{value}"#)).collect();
    format!("{{{}}}", fields.join(","))
}

pub fn string(text: &str) -> String {
    let escape = |c| match c {
        '"' | '\\' | ..' ' => format!("\\u{:04x}", u32::from(c)),
        _ => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

pub fn seconds(duration: Duration) -> String {
    format!("{:.3}", duration.as_secs_f64())
}
