//! Generates valid histories from a seed. Clients call a fake store, which executes each call at one moment between its start and
//! its end. Some replies get lost, before or after the call was executed; some calls are refused.

use meshstore_check::history::{Operation, Outcome, Recorder};
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// The parameters of a history.
pub struct Plan {
    pub processes: u64,
    pub operations: usize,
    /// How many of a thousand calls end with an unknown outcome.
    pub unknown: u32,
    /// How many of a thousand calls are refused.
    pub failed: u32,
}

pub const USUAL: Plan = Plan { processes: 5, operations: 150, unknown: 40, failed: 40 };

/// A call that has begun and not ended.
struct Open<C, R> {
    number: usize,
    call: C,
    reply: Option<R>,
    /// The client has given up, but the call may still be executed.
    abandoned: bool,
    refused: bool,
}

/// Makes a history of calls from `next`, which `apply` executes.
pub fn history<C: Clone, R: Clone>(
    seed: u64,
    plan: &Plan,
    mut next: impl FnMut(&mut StdRng) -> C,
    mut apply: impl FnMut(&C) -> R,
) -> Vec<Operation<C, R>> {
    let mut rng = StdRng::seed_from_u64(seed);
    let recorder = Recorder::default();
    let mut open: Vec<Option<Open<C, R>>> = (0..plan.processes).map(|_| None).collect();
    let mut abandoned_calls: Vec<Open<C, R>> = Vec::new();
    let mut process = plan.processes;
    let mut started = 0;
    let mut ns = 0;
    let mut names: Vec<u64> = (0..plan.processes).collect();
    while started < plan.operations || open.iter().any(Option::is_some) {
        ns += rng.random_range(1..1_000);
        let client = rng.random_range(0..open.len());
        if !abandoned_calls.is_empty() && rng.random_bool(0.05) {
            // The call is executed long after its client gave up.
            let late = abandoned_calls.swap_remove(rng.random_range(0..abandoned_calls.len()));
            apply(&late.call);
        }
        match &mut open[client] {
            None if started < plan.operations => {
                started += 1;
                let call = next(&mut rng);
                let number = recorder.invoke(names[client], call.clone(), ns);
                let chance = rng.random_range(0..1_000);
                let abandoned = chance < plan.unknown;
                let refused = chance >= plan.unknown && chance < plan.unknown + plan.failed;
                open[client] = Some(Open { number, call, reply: None, abandoned, refused });
            }
            None => {}
            Some(call) if call.refused => {
                recorder.complete(call.number, Outcome::Failed, ns);
                open[client] = None;
            }
            Some(call) if call.abandoned => {
                recorder.complete(call.number, Outcome::Unknown, ns);
                abandoned_calls.extend(open[client].take());
                // A client that does not know the outcome of its call continues under a new process number.
                names[client] = process;
                process += 1;
            }
            Some(call) => match call.reply.take() {
                None => call.reply = Some(apply(&call.call)),
                Some(reply) => {
                    recorder.complete(call.number, Outcome::Ok(reply), ns);
                    open[client] = None;
                }
            },
        }
    }
    recorder.history()
}

/// Chooses one of these positions, if there is any.
pub fn choose<T: Copy>(candidates: &[T], rng: &mut StdRng) -> Option<T> {
    if candidates.is_empty() { None } else { Some(candidates[rng.random_range(0..candidates.len())]) }
}

/// Mutable access to the reply of an operation.
pub fn reply_mut<C, R>(operation: &mut Operation<C, R>) -> Option<&mut R> {
    match &mut operation.outcome {
        Outcome::Ok(reply) => Some(reply),
        Outcome::Failed | Outcome::Unknown => None,
    }
}

/// Whether `a` succeeded before `b` began.
pub fn before<C, R>(a: &Operation<C, R>, b: &Operation<C, R>) -> bool {
    a.is_ok() && a.end.order < b.start.order
}
