//! A histogram of durations, for Prometheus metrics.

use std::time::Duration;

/// A histogram with etcd's buckets, in which each upper bound is twice the previous one. The first bucket holds
/// durations up to `FIRST_US` microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<const FIRST_US: u64, const BUCKETS: usize> {
    /// Not cumulative.
    counts: [u64; BUCKETS],
    /// The number of durations above the last bucket.
    longer: u64,
    sum: Duration,
}

impl<const FIRST_US: u64, const BUCKETS: usize> Default for Histogram<FIRST_US, BUCKETS> {
    fn default() -> Self {
        Histogram { counts: [0; BUCKETS], longer: 0, sum: Duration::ZERO }
    }
}

impl<const FIRST_US: u64, const BUCKETS: usize> Histogram<FIRST_US, BUCKETS> {
    pub fn add(&mut self, took: Duration) {
        let place = (0..BUCKETS).find(|&place| took <= Self::bound(place));
        *place.map_or(&mut self.longer, |place| &mut self.counts[place]) += 1;
        self.sum += took;
    }

    fn bound(place: usize) -> Duration {
        Duration::from_micros(FIRST_US << place)
    }

    /// Each bucket's upper bound and cumulative count, as Prometheus expects. The infinite bucket is not included.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> + '_ {
        let mut below = 0;
        self.counts.iter().enumerate().map(move |(place, count)| {
            below += count;
            (Self::bound(place), below)
        })
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum::<u64>() + self.longer
    }

    pub fn sum(&self) -> Duration {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_hold_their_bounds() {
        let mut histogram = Histogram::<100, 16>::default();
        let us = Duration::from_micros;
        [0, 100, 101, 3_276_800, 3_276_801].iter().for_each(|took| histogram.add(us(*took)));
        let buckets: Vec<(Duration, u64)> = histogram.buckets().collect();
        assert_eq!(buckets[..3], [(us(100), 2), (us(200), 3), (us(400), 3)]);
        assert_eq!(
            (buckets.len(), buckets[15]),
            (16, (us(3_276_800), 4)),
            "the infinite one is not among them"
        );
        assert_eq!((histogram.count(), histogram.sum()), (5, us(6_553_802)));
    }
}
