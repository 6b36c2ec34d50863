//! Full and failing disks, damaged files, and the recovery from them.

mod damage;
mod failed_syncs;
mod footprint;
pub mod full_disk;
mod no_space_left;
mod recover;
mod repair;
