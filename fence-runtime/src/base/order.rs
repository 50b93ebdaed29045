//! Stable sorting that is quick to compile.
//!
//! `slice::sort_by` compiles about 9 kB of code for each closure. These methods give the same
//! order, but share one sort of the items' indices.

use std::cmp::Ordering;

pub(crate) trait Order<T> {
    /// As `slice::sort_by`.
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// As `slice::sort_by_key`.
    fn order_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> Order<T> for [T] {
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let mut targets = sorted_positions(self.len(), &|a, b| compare(&self[a], &self[b]));
        for at in 0..self.len() {
            // Each swap puts one item into its final position.
            while targets[at] != at {
                let target = targets[at];
                self.swap(at, target);
                targets.swap(at, target);
            }
        }
    }
}

/// For each index below `len`, its position in the sorted order.
fn sorted_positions(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices = Vec::from_iter(0..len);
    indices.sort_by(|&a, &b| compare(a, b));
    let mut positions = vec![0; len];
    for (position, index) in indices.into_iter().enumerate() {
        positions[index] = position;
    }
    positions
}

#[cfg(test)]
mod tests {
    use super::Order;

    #[test]
    fn the_order_is_that_of_the_stable_sort() {
        let mut random = fastrand::Rng::with_seed(1);
        for len in 0..200 {
            let mut items = Vec::from_iter((0..len).map(|index| (random.u8(..10), index)));
            let mut expected = items.clone();
            expected.sort_by_key(|(key, _)| *key);
            items.order_by_key(|(key, _)| *key);
            assert_eq!(items, expected);
        }
    }
}
