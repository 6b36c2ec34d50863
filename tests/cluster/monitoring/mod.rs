//! What a node reports: health, metrics, traces, and notifications to systemd.

pub mod health;
mod systemd;
mod traces;
