//! Finds the differences between two namespaces, or between two states of one.

use std::{cmp::Ordering, collections::VecDeque};

use meshstore_api::Result;

use crate::storage::{Storage, Value, walk::Walk};

/// How many keys are listed for each kind of difference.
const MAX_LISTED_KEYS: usize = 10;

/// The changes that would turn the first namespace into the second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// Keys that only the second has.
    pub added: Keys,
    /// Keys that only the first has.
    pub removed: Keys,
    /// Keys that both have, with different values.
    pub changed: Keys,
    /// The number of keys with equal values.
    pub equal: u64,
}

/// A number of keys, and the first few of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    /// How many keys there are.
    pub count: u64,
    /// The first 10 of them.
    pub first: Vec<String>,
}

impl Keys {
    fn add(&mut self, key: String) {
        self.count += 1;
        if self.first.len() < MAX_LISTED_KEYS {
            self.first.push(key);
        }
    }
}

/// Compares the values of two namespaces, each at one revision. Attributes are not compared.
///
/// Errors: `NotFound`; `ViewTooOld` if a revision could not be kept readable until the end; others as for any read.
pub async fn compare_namespaces(
    from: &dyn Storage,
    from_namespace: &str,
    to: &dyn Storage,
    to_namespace: &str,
) -> Result<Difference> {
    let mut first = Walk::whole(from, from_namespace, false).await?;
    let mut second = Walk::whole(to, to_namespace, false).await?;
    compare_parts(async || values(&mut first).await, async || values(&mut second).await).await
}

async fn values(walk: &mut Walk<'_>) -> Result<Option<Vec<(String, Value)>>> {
    let part = walk.next().await?;
    Ok(part.map(|entries| entries.into_iter().map(|entry| (entry.key, entry.value)).collect()))
}

/// One of the two namespaces, read in the order of its keys.
struct Side<T> {
    buffer: VecDeque<(String, T)>,
    ended: bool,
}

impl<T> Side<T> {
    fn new() -> Self {
        Self { buffer: VecDeque::new(), ended: false }
    }

    /// Reads the next part if the current one is used up.
    async fn fill(&mut self, next: &mut impl AsyncFnMut() -> Result<Option<Vec<(String, T)>>>) -> Result<()> {
        while self.buffer.is_empty() && !self.ended {
            match next().await? {
                Some(part) => self.buffer.extend(part),
                None => self.ended = true,
            }
        }
        Ok(())
    }
}

/// Compares two sources. Each returns its items in parts, in ascending order of keys, and `None` at the end.
///
/// Errors: those of the sources.
pub async fn compare_parts<T: PartialEq>(
    mut first: impl AsyncFnMut() -> Result<Option<Vec<(String, T)>>>,
    mut second: impl AsyncFnMut() -> Result<Option<Vec<(String, T)>>>,
) -> Result<Difference> {
    let mut old = Side::new();
    let mut new = Side::new();
    let mut difference = Difference::default();
    loop {
        old.fill(&mut first).await?;
        new.fill(&mut second).await?;
        let order = match (old.buffer.front(), new.buffer.front()) {
            (None, None) => return Ok(difference),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some((old, _)), Some((new, _))) => old.cmp(new),
        };
        let before = if order.is_le() { old.buffer.pop_front() } else { None };
        let after = if order.is_ge() { new.buffer.pop_front() } else { None };
        match (before, after) {
            (Some((_, before)), Some((_, after))) if before == after => difference.equal += 1,
            (Some(_), Some((key, _))) => difference.changed.add(key),
            (Some((key, _)), None) => difference.removed.add(key),
            (None, Some((key, _))) => difference.added.add(key),
            (None, None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn added_removed_and_changed_keys_are_counted_and_listed() {
        let parts = |parts: &[&[(&str, u8)]]| -> VecDeque<Vec<(String, u8)>> {
            parts.iter().map(|part| part.iter().map(|(key, value)| ((*key).into(), *value)).collect()).collect()
        };
        let mut old = parts(&[&[("a", 1), ("b", 1)], &[], &[("d", 1), ("e", 1)]]);
        let mut new = parts(&[&[("b", 2), ("c", 1), ("d", 1)], &[("f", 1), ("g", 1)]]);
        let found = compare_parts(async || Ok(old.pop_front()), async || Ok(new.pop_front())).await.unwrap();
        let keys = |names: &[&str]| Keys {
            count: names.len() as u64,
            first: names.iter().map(|name| (*name).into()).collect(),
        };
        let expected =
            Difference { added: keys(&["c", "f", "g"]), removed: keys(&["a", "e"]), changed: keys(&["b"]), equal: 1 };
        assert_eq!(found, expected);
    }
}
