//! A queue that shares its throughput equally between flows (self-clocked fair queueing).
//!
//! Each item has a cost. A flow's items leave in order, and the next to leave is the one that would finish first if all flows were
//! served at the same rate. So a cheap item of a quiet flow passes the backlog of all others, and a lone flow gets everything.

use std::collections::BTreeMap;

/// Identifies a queued item. Later items have higher tickets.
pub(super) type Ticket = u64;

pub(super) struct FairQueue<K, T> {
    /// The flows that have items.
    flows: BTreeMap<K, Flow<T>>,
    /// The same flows, by the virtual finish time and the ticket of their first item.
    heads: BTreeMap<(u64, Ticket), K>,
    /// The finish time of the item that left last, in units of cost.
    virtual_time: u64,
    last_ticket: Ticket,
    len: usize,
    cost: usize,
}

struct Flow<T> {
    /// The items with their costs.
    items: BTreeMap<Ticket, (usize, T)>,
    cost: usize,
    /// The virtual time at which its first item starts.
    start: u64,
}

impl<T> Flow<T> {
    fn head(&self) -> Option<(u64, Ticket)> {
        self.items.first_key_value().map(|(ticket, (cost, _))| (self.start + *cost as u64, *ticket))
    }
}

impl<K, T> Default for FairQueue<K, T> {
    fn default() -> Self {
        Self { flows: BTreeMap::new(), heads: BTreeMap::new(), virtual_time: 0, last_ticket: 0, len: 0, cost: 0 }
    }
}

impl<K: Clone + Ord, T> FairQueue<K, T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The cost of all items.
    pub(super) fn cost(&self) -> usize {
        self.cost
    }

    pub(super) fn has_flow(&self, key: &K) -> bool {
        self.flows.contains_key(key)
    }

    /// An upper bound of the cost that would leave before a new item, if no other arrived.
    pub(super) fn cost_ahead(&self, key: &K, cost: usize) -> usize {
        let own = self.flows.get(key).map(|flow| flow.cost);
        let other_flows = self.flows.len() - usize::from(own.is_some());
        let own = own.unwrap_or(0);
        self.cost.min(own + other_flows.saturating_mul(own + cost))
    }

    pub(super) fn push(&mut self, key: &K, cost: usize, item: T) -> Ticket {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        self.len += 1;
        self.cost += cost;
        if let Some(flow) = self.flows.get_mut(key) {
            flow.items.insert(ticket, (cost, item));
            flow.cost += cost;
        } else {
            let flow = Flow { items: BTreeMap::from([(ticket, (cost, item))]), cost, start: self.virtual_time };
            self.heads.extend(flow.head().map(|head| (head, key.clone())));
            self.flows.insert(key.clone(), flow);
        }
        ticket
    }

    /// The cost of the item that leaves next.
    pub(super) fn next_cost(&self) -> Option<usize> {
        let ((finish, _), key) = self.heads.first_key_value()?;
        usize::try_from(finish - self.flows.get(key)?.start).ok()
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let ((finish, ticket), key) = self.heads.pop_first()?;
        self.virtual_time = self.virtual_time.max(finish);
        self.flows.get_mut(&key)?.start = finish;
        self.take(key, ticket)
    }

    /// Removes an item, unless it has left. Its flow is not charged for it.
    pub(super) fn withdraw(&mut self, key: &K, ticket: Ticket) -> Option<T> {
        let flow = self.flows.get(key).filter(|flow| flow.items.contains_key(&ticket))?;
        let key = self.heads.remove(&flow.head()?)?;
        self.take(key, ticket)
    }

    /// Removes an item of a flow that was taken out of `heads`, and puts the flow back if it has more.
    fn take(&mut self, key: K, ticket: Ticket) -> Option<T> {
        let flow = self.flows.get_mut(&key)?;
        let (cost, item) = flow.items.remove(&ticket)?;
        flow.cost -= cost;
        self.cost -= cost;
        self.len -= 1;
        match flow.head() {
            Some(head) => drop(self.heads.insert(head, key)),
            None => drop(self.flows.remove(&key)),
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    /// A queue in which each item is the name of its flow.
    fn queue(flows: &[(char, usize, usize)]) -> FairQueue<char, char> {
        let mut queue = FairQueue::default();
        for (flow, items, cost) in flows {
            (0..*items).for_each(|_| _ = queue.push(flow, *cost, *flow));
        }
        queue
    }

    fn drain(queue: &mut FairQueue<char, char>) -> String {
        iter::from_fn(|| queue.pop()).collect()
    }

    #[test]
    fn flows_get_equal_shares_of_the_cost() {
        assert_eq!(drain(&mut queue(&[('a', 3, 30), ('b', 6, 10)])), "bbabbbaba");
    }

    #[test]
    fn a_quiet_flow_passes_the_backlog_and_is_owed_nothing_for_its_silence() {
        let mut queue = queue(&[('a', 8, 10)]);
        (0..4).for_each(|_| _ = queue.pop());
        assert_eq!((queue.cost_ahead(&'a', 1), queue.cost_ahead(&'b', 1)), (40, 1));
        for cost in [1, 10, 10] {
            queue.push(&'b', cost, 'b');
        }
        assert_eq!(queue.next_cost(), Some(1));
        assert_eq!(drain(&mut queue), "bababaa");
    }

    #[test]
    fn a_withdrawn_item_never_leaves_and_costs_its_flow_nothing() {
        let mut queue = queue(&[('a', 2, 10)]);
        let large = queue.push(&'b', 1_000, 'B');
        let small = queue.push(&'b', 15, 'b');
        assert_eq!(queue.withdraw(&'b', large), Some('B'));
        assert_eq!((queue.len(), queue.cost()), (3, 35));
        assert_eq!(drain(&mut queue), "aba");
        assert_eq!(queue.withdraw(&'b', small), None);
        assert!(queue.flows.is_empty() && queue.heads.is_empty());
    }
}
