//! Reads one sensor.

use super::{
    hardware::{measure, number_in},
    settings::{Sensor, Source},
};
use crate::programs::Place;

/// Returns the number before scaling. `last` is the previous one.
pub(super) async fn read(
    place: Place,
    name: String,
    sensor: Sensor,
    last: Option<f64>,
) -> Result<f64, String> {
    match sensor.source {
        // A sensor on a slow bus takes up to a second, and one on a broken bus may never return.
        Source::File(file) => smol::unblock(move || measure(&file, last)).await,
        Source::Program(program) => match &*place.run(name, program, None).await? {
            "" => Err("its program has printed nothing".to_owned()),
            text => number_in(text).map_err(|error| format!("its program has printed {error}")),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::programs::Program;

    #[test]
    fn the_output_of_a_program_is_parsed_like_a_file() {
        let run = |script: &str| {
            let (words, time) =
                (["/bin/sh", "-c", script].map(str::to_owned).to_vec(), Duration::from_secs(60));
            let source = Source::Program(Program { words, time_limit: time });
            let sensor = Sensor { source, interval: time, scale: 2.0, change: 0.0, unit: String::new() };
            smol::block_on(read(Place::default(), "a".to_owned(), sensor, None))
        };
        assert_eq!(run("echo 21,5 °C"), Ok(21.5));
        assert!(run("echo nan").is_err_and(|error| error.contains("printed \"nan\", which is no")));
        assert!(run("true").is_err_and(|error| error.contains("printed nothing")));
    }
}
