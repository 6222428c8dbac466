//! Names for the simulator's common random draws.

pub trait RngExt {
    /// Returns true with a probability of 1 in `n`.
    fn one_in(&mut self, n: u32) -> bool;

    /// Returns true with a probability of `rate` in 1000.
    fn per_mille(&mut self, rate: u32) -> bool;

    /// Returns a random element. Repeat an element to make it more likely.
    fn pick<T: Copy>(&mut self, options: &[T]) -> T;
}

impl RngExt for fastrand::Rng {
    fn one_in(&mut self, n: u32) -> bool {
        self.u32(..n) == 0
    }

    fn per_mille(&mut self, rate: u32) -> bool {
        self.u32(..1000) < rate
    }

    fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.usize(..options.len())]
    }
}
