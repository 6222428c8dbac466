//! Decides which query runs next.
//!
//! A *scan* is a query that continues a long read, such as a large range or a snapshot. Queries run
//! in the order of their arrival, but only one scan at a time has a place in that order. So a short
//! query waits for at most one scan, however many clients are reading, and scans never starve.

use std::collections::VecDeque;

pub(super) struct QueryQueue<Q> {
    short: VecDeque<Q>,
    scans: VecDeque<Q>,
    /// The number of short queries that run before the next scan.
    ahead_of_scan: usize,
}

impl<Q> Default for QueryQueue<Q> {
    fn default() -> Self {
        QueryQueue { short: VecDeque::new(), scans: VecDeque::new(), ahead_of_scan: 0 }
    }
}

impl<Q> QueryQueue<Q> {
    pub(super) fn push(&mut self, query: Q) {
        self.short.push_back(query);
    }

    pub(super) fn push_scan(&mut self, scan: Q) {
        if self.scans.is_empty() {
            self.ahead_of_scan = self.short.len();
        }
        self.scans.push_back(scan);
    }

    pub(super) fn pop(&mut self) -> Option<Q> {
        if self.ahead_of_scan == 0
            && let Some(scan) = self.scans.pop_front()
        {
            self.ahead_of_scan = self.short.len();
            return Some(scan);
        }

        self.ahead_of_scan = self.ahead_of_scan.saturating_sub(1);
        self.short.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    #[test]
    fn short_queries_wait_for_one_scan() {
        let mut queue = QueryQueue::default();
        for scan in ["scan 1", "scan 2", "scan 3"] {
            queue.push_scan(scan);
        }
        queue.push("get 1");
        queue.push("get 2");

        let order: Vec<_> = iter::from_fn(|| queue.pop()).collect();

        assert_eq!(order, ["scan 1", "get 1", "get 2", "scan 2", "scan 3"]);
    }

    #[test]
    fn a_stream_of_short_queries_does_not_starve_scans() {
        let mut queue = QueryQueue::default();
        queue.push("get");
        queue.push_scan("scan 1");
        queue.push_scan("scan 2");

        let mut order = Vec::new();
        for _ in 0..5 {
            queue.push("get");
            order.extend(queue.pop());
        }

        assert_eq!(order, ["get", "scan 1", "get", "get", "scan 2"]);
    }
}
