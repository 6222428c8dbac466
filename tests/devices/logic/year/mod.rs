//! Runs two boards for a simulated year, and compares their outputs with models.
//!
//! The hall has a temperature sensor and a window contact. The shed has three outputs:
//!
//! | Output | Automation | Model |
//! |---|---|---|
//! | `lamp` | A random weekly schedule | [`schedule`] |
//! | `porch` | From sunset to sunrise | [`sun`] |
//! | `heater` | A thermostat, while the window is closed | [`thermostat`] |
//!
//! The year has daylight saving time (DST) changes, power cuts, partitions, clock jumps, sensor
//! failures and commands. The models share no logic with the controller: they evaluate each minute
//! by the wall clock or by the sun's altitude, whereas the controller computes when things change.
//!
//! Each seed is one year, and the seeds take turns with the [`LOCATIONS`]:
//!
//! ```text
//! SEEDS=0..100 cargo test --test device_logic year:: -- --include-ignored
//! ```

mod schedule;
mod simulation;
mod sun;
mod thermostat;

use test_support::random;

use self::simulation::YearSimulation;
use crate::time::BERLIN;

/// The first second of 2026, in Unix time.
const START_S: i64 = 1_767_225_600;
const MINUTES_PER_DAY: usize = 24 * 60;
const MINUTES_PER_YEAR: usize = 365 * MINUTES_PER_DAY;

/// Commands, window changes, sensor failures, power cuts, restarts, clock jumps and partitions.
const EVENT_KINDS: usize = 7;

#[derive(Clone, Copy)]
struct Location {
    /// A POSIX TZ string.
    zone: &'static str,
    latitude: f64,
    longitude: f64,
}

const LOCATIONS: [Location; 5] = [
    Location { zone: BERLIN, latitude: 52.52, longitude: 13.40 },
    // Tromsø has polar days and nights.
    Location { zone: BERLIN, latitude: 69.65, longitude: 18.96 },
    // New York.
    Location { zone: "EST5EDT,M3.2.0,M11.1.0", latitude: 40.71, longitude: -74.01 },
    // On Lord Howe Island, DST moves the clocks by half an hour.
    Location { zone: "<+1030>-10:30<+11>-11,M10.1.0,M4.1.0", latitude: -31.55, longitude: 159.08 },
    // In Santiago, DST changes at midnight.
    Location { zone: "<-04>4<-03>,M9.1.6/24,M4.1.6/24", latitude: -33.45, longitude: -70.67 },
];

#[test]
#[ignore = "slow"]
fn outputs_match_the_models_for_a_year() {
    for seed in random::seeds(0..LOCATIONS.len() as u64) {
        let mut year = YearSimulation::new(seed, LOCATIONS[seed as usize % LOCATIONS.len()]);

        year.run();

        // A pass means little unless the year has had enough of every kind of event.
        let counts = &year.event_counts;
        assert_eq!(counts.len(), EVENT_KINDS, "{counts:?}");
        assert!(counts.values().all(|&count| count >= 15), "{counts:?}");
        // On the pair of boards, the heater and the lamp must also have gone on nearly once a day
        // on average. The porch light follows the sun, and `run` has compared it with its model.
        assert!(year.pair.on_count("heater") > 300);
        assert!(year.pair.on_count("lamp") > 300);
    }
}
