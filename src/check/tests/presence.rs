//! The checker of presence.

use std::cell::RefCell;

use meshstore_check::history::{
    Operation,
    presence::{Call, Reply, check, low_bits},
};
use rand::{RngExt, rngs::StdRng};

use crate::{
    accepts_and_rejects,
    generate::{self, USUAL, before, choose, reply_mut},
};

type Op = Operation<Call, Reply>;

/// A store with one node.
#[derive(Default)]
struct Model {
    revision: u64,
    present: Option<u64>,
    /// All tokens so far.
    tokens: Vec<u64>,
}

fn make(seed: u64) -> Vec<Op> {
    let model = RefCell::new(Model::default());
    let node = 0;
    let call = |rng: &mut StdRng| {
        let model = model.borrow();
        let recent = &model.tokens[model.tokens.len().saturating_sub(3)..];
        match (choose(recent, rng), rng.random_range(0..9)) {
            (Some(token), 0..2) => Call::Write { node, token },
            (Some(token), 2..4) => Call::Renew { node, token },
            (Some(token), 4) => Call::Leave { node, token },
            (_, 5..7) => Call::Observe { node },
            _ => Call::Join { node },
        }
    };
    let apply = |call: &Call| {
        let mut model = model.borrow_mut();
        model.revision += 1;
        let revision = model.revision;
        let present = model.present;
        match *call {
            Call::Join { .. } => {
                model.present = Some(revision);
                model.tokens.push(revision);
                Reply::Joined { token: revision }
            }
            Call::Write { token, .. } if present == Some(token) => Reply::Written { revision },
            Call::Write { .. } => Reply::Fenced { newest: present.unwrap_or(0) },
            Call::Renew { token, .. } if present == Some(token) => Reply::Renewed,
            Call::Leave { token, .. } if present == Some(token) => {
                model.present = None;
                Reply::Left { revision }
            }
            Call::Renew { .. } | Call::Leave { .. } => Reply::Gone,
            Call::Observe { .. } => Reply::Observed { revision, token: present, reported_by: present.map(low_bits) },
        }
    };
    generate::history(seed, &USUAL, call, apply)
}

#[test]
fn presences() {
    accepts_and_rejects(
        make,
        check,
        &[
            ("a replaced process has written", written_late),
            ("a replaced process has renewed its lease", renewed_late),
            ("a replaced process is shown", observed_late),
            ("a report has outlived its presence", report_left),
        ],
    );
}

/// Whether a join with a greater token succeeded before this operation began.
fn was_replaced(history: &[Op], token: u64, operation: &Op) -> bool {
    let replaces = |join: &Op| matches!(join.reply(), Some(Reply::Joined { token: newer }) if *newer > token);
    history.iter().any(|join| replaces(join) && before(join, operation))
}

/// Replaces the reply of a random operation for which `damage` returns a replacement.
fn replace(history: &mut Vec<Op>, rng: &mut StdRng, damage: impl Fn(&[Op], &Op) -> Option<Reply>) -> Option<()> {
    let damaged = |at: usize| Some((at, damage(history, &history[at]).filter(|_| history[at].is_ok())?));
    let (at, reply) = choose(&(0..history.len()).filter_map(damaged).collect::<Vec<_>>(), rng)?;
    *reply_mut(&mut history[at])? = reply;
    Some(())
}

fn written_late(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    replace(history, rng, |history, operation| match operation.call {
        Call::Write { token, .. } if was_replaced(history, token, operation) => {
            Some(Reply::Written { revision: 1_000 })
        }
        _ => None,
    })
}

fn renewed_late(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    replace(history, rng, |history, operation| match operation.call {
        Call::Renew { token, .. } if was_replaced(history, token, operation) => Some(Reply::Renewed),
        _ => None,
    })
}

fn observed_late(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    replace(history, rng, |history, operation| match *operation.reply()? {
        Reply::Observed { revision, .. } if was_replaced(history, 1, operation) => {
            Some(Reply::Observed { revision, token: Some(1), reported_by: None })
        }
        _ => None,
    })
}

fn report_left(history: &mut Vec<Op>, rng: &mut StdRng) -> Option<()> {
    replace(history, rng, |_, operation| match *operation.reply()? {
        Reply::Observed { revision, token, .. } => Some(Reply::Observed { revision, token, reported_by: Some(1_000) }),
        _ => None,
    })
}
