//! A histogram of durations, for Prometheus metrics.

use std::time::Duration;

/// A histogram with etcd's buckets, in which each upper bound is twice the previous one. The first
/// bucket holds durations up to `FIRST_US` microseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<const FIRST_US: u64, const BUCKETS: usize> {
    /// Not cumulative.
    counts: [u64; BUCKETS],
    /// The number of durations above the last bucket.
    overflow: u64,
    sum: Duration,
}

impl<const FIRST_US: u64, const BUCKETS: usize> Default for Histogram<FIRST_US, BUCKETS> {
    fn default() -> Self {
        Histogram { counts: [0; BUCKETS], overflow: 0, sum: Duration::ZERO }
    }
}

impl<const FIRST_US: u64, const BUCKETS: usize> Histogram<FIRST_US, BUCKETS> {
    pub fn observe(&mut self, duration: Duration) {
        match (0..BUCKETS).find(|&bucket| duration <= Self::bound(bucket)) {
            Some(bucket) => self.counts[bucket] += 1,
            None => self.overflow += 1,
        }
        self.sum += duration;
    }

    fn bound(bucket: usize) -> Duration {
        Duration::from_micros(FIRST_US << bucket)
    }

    /// Each bucket's upper bound and cumulative count, as Prometheus expects. The infinite bucket
    /// is not included.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> + '_ {
        let mut total = 0;
        self.counts.iter().enumerate().map(move |(bucket, count)| {
            total += count;
            (Self::bound(bucket), total)
        })
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum::<u64>() + self.overflow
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

        for duration_us in [0, 100, 101, 3_276_800, 3_276_801] {
            histogram.observe(us(duration_us));
        }

        let buckets: Vec<(Duration, u64)> = histogram.buckets().collect();
        assert_eq!(buckets[..3], [(us(100), 2), (us(200), 3), (us(400), 3)]);
        assert_eq!(buckets.len(), 16, "the infinite bucket is not included");
        assert_eq!(buckets[15], (us(3_276_800), 4));
        assert_eq!(histogram.count(), 5);
        assert_eq!(histogram.sum(), us(6_553_802));
    }
}
