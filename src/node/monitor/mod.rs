//! What a node observes of itself and of its cluster: reports for operators ([`status`], [`health`], [`metrics`], [`spans`],
//! [`doctor`]), and the alarms that it raises ([`clock`], [`disk_space`], [`divergence`], [`elections`], [`stalls`]).

pub(crate) mod clock;
pub(crate) mod disk_space;
pub(crate) mod divergence;
pub(crate) mod doctor;
pub(crate) mod elections;
pub(crate) mod health;
pub(crate) mod metrics;
pub(crate) mod shedding;
pub(crate) mod spans;
pub(crate) mod stalls;
pub(crate) mod status;
