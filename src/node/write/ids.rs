//! Monotonic ids, which sort in the order in which they were generated. Within one millisecond they count up, since random
//! ones would be shuffled.

use std::sync::{Mutex, PoisonError};

/// The random bits of an id: as many as fit, without the highest, so that counting up never overflows.
const RANDOM_MASK: u128 = (1 << 79) - 1;

/// Generates ids. Holds the timestamp and the counter of the last one.
#[derive(Default)]
pub struct IdGenerator(Mutex<(u64, u128)>);

impl IdGenerator {
    /// The next id, from the wall clock and random bits. If the clock goes back, the last time is used until the clock has
    /// passed it.
    pub fn next(&self, wall_ms: u64, random: u128) -> (u64, u128) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *last = if wall_ms > last.0 { (wall_ms, random & RANDOM_MASK) } else { (last.0, last.1 + 1) };
        *last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_grow_within_a_millisecond_and_when_the_clock_goes_back() {
        let ids = IdGenerator::default();
        let issued: Vec<_> = [(5, 9), (5, 1), (5, u128::MAX), (4, 0), (6, u128::MAX), (6, 0)]
            .map(|(wall_ms, random)| ids.next(wall_ms, random))
            .into();
        assert_eq!(issued[..4], [(5, 9), (5, 10), (5, 11), (5, 12)]);
        assert!(issued.is_sorted() && issued[5].1 < 1 << 80);
    }
}
