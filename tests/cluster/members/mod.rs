//! Members that join, leave and move, and copies of their data directories.

mod copied_directories;
mod membership;
