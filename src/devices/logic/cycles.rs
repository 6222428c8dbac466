//! Finds the devices that share a cycle, in one pass over all edges. Few devices do, so most rules
//! need no search of their own.
//!
//! Device number `n` has two nodes: `2n` for its level, and `2n + 1` for the opposite level. An
//! inverting edge leads from each kind of node to the other kind.

use std::collections::BTreeMap;
use std::mem;

use super::DeviceName;

#[derive(Default)]
pub(crate) struct DeviceGraph {
    /// The first node of each device.
    nodes: BTreeMap<DeviceName, usize>,
    successors: Vec<Vec<usize>>,
    predecessors: Vec<Vec<usize>>,
}

/// The strongly connected components of a [`DeviceGraph`].
#[derive(Clone, Debug)]
pub(crate) struct Cycles {
    nodes: BTreeMap<DeviceName, usize>,
    /// By node.
    components: Vec<usize>,
}

impl DeviceGraph {
    pub(crate) fn add(&mut self, from: &DeviceName, to: &DeviceName) {
        self.add_signed(from, to, false);
    }

    pub(crate) fn add_signed(&mut self, from: &DeviceName, to: &DeviceName, inverts: bool) {
        let from = self.node(from);
        let to = self.node(to) + usize::from(inverts);
        for (from, to) in [(from, to), (from ^ 1, to ^ 1)] {
            self.successors[from].push(to);
            self.predecessors[to].push(from);
        }
    }

    fn node(&mut self, device: &DeviceName) -> usize {
        if let Some(&node) = self.nodes.get(device) {
            return node;
        }

        let node = self.successors.len();
        self.nodes.insert(device.clone(), node);
        self.successors.resize(node + 2, Vec::new());
        self.predecessors.resize(node + 2, Vec::new());
        node
    }

    /// Kosaraju's algorithm.
    pub(crate) fn cycles(self) -> Cycles {
        let node_count = self.successors.len();
        let mut visited = vec![false; node_count];
        let mut finished = Vec::new();
        for node in 0..node_count {
            finished.extend(post_order(&self.successors, node, &mut visited));
        }

        visited.fill(false);
        let mut components = vec![0; node_count];
        for &root in finished.iter().rev() {
            for node in post_order(&self.predecessors, root, &mut visited) {
                components[node] = root;
            }
        }
        Cycles { nodes: self.nodes, components }
    }
}

/// Returns the unvisited nodes that `start` leads to, as a depth-first search finishes them.
fn post_order(edges: &[Vec<usize>], start: usize, visited: &mut [bool]) -> Vec<usize> {
    let mut order = Vec::new();
    let mut stack = vec![(start, false)];
    while let Some((node, is_expanded)) = stack.pop() {
        if is_expanded {
            order.push(node);
        } else if !mem::replace(&mut visited[node], true) {
            stack.push((node, true));
            stack.extend(edges[node].iter().map(|&next| (next, false)));
        }
    }
    order
}

impl Cycles {
    /// Tells whether each of two devices leads to the other.
    pub(crate) fn connect(&self, left: &DeviceName, right: &DeviceName) -> bool {
        let both = self.components_of(left).zip(self.components_of(right));
        both.is_some_and(|([level, _], right)| right.contains(&level))
    }

    /// Tells whether a device leads back to itself through an odd number of inverting edges.
    pub(crate) fn invert(&self, device: &DeviceName) -> bool {
        self.components_of(device).is_some_and(|[level, opposite]| level == opposite)
    }

    fn components_of(&self, device: &DeviceName) -> Option<[usize; 2]> {
        let node = *self.nodes.get(device)?;
        Some([self.components[node], self.components[node + 1]])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connects_only_the_devices_of_one_cycle() {
        let [a, b, c, d, e] = ["a", "b", "c", "d", "e"].map(|name| DeviceName::new("hall", name));
        let mut graph = DeviceGraph::default();
        for (from, to) in [(&a, &b), (&b, &c), (&a, &e), (&d, &e)] {
            graph.add(from, to);
        }
        for (from, to) in [(&b, &a), (&c, &d), (&d, &c)] {
            graph.add_signed(from, to, true);
        }

        let cycles = graph.cycles();

        assert!(cycles.connect(&a, &b) && cycles.invert(&a));
        assert!(cycles.connect(&c, &d) && !cycles.invert(&c));
        assert!(!cycles.connect(&b, &c) && !cycles.connect(&d, &e));
    }
}
