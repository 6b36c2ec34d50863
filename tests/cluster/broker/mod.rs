//! Background work of the data broker while nodes are killed.

mod audit;
mod indexes;
mod migrations;
mod retention;
