//! Starting and stopping nodes: restarts, starts with much data, refused starts, and what they log.

mod no_false_alarms;
mod quick_start;
mod refused_starts;
mod restarts;
