//! Consistency and durability while nodes are killed, paused, stalled or lagging.

mod bursts;
mod crashes;
mod interactive_transactions;
mod lagging_leader;
mod large_messages;
mod lease_reads;
mod overload;
mod presence;
mod stalls;
mod topology;
mod watches;
