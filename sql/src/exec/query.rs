//! Runs queries.
//!
//! A [`Run`] is one execution of a plan. A [`SelectStream`] pulls batches of rows from a table or an operator, which in
//! turn pulls from the streams of its inputs. These modules therefore use each other: a plan is a tree, expressions
//! contain subqueries, and a run keeps the suspended streams of its CTEs.
//!
//! A stream stores its own position and receives the transaction, as a [`Reader`], with each pull. A partly read result
//! thus borrows nothing, and can be suspended while other statements run.

mod aggregate;
mod bitmap;
mod blocking;
pub(crate) mod cte;
pub(crate) mod evaluate;
pub(crate) mod fetch_size;
mod frame;
pub(crate) mod index_reader;
mod init_plans;
mod join_pushdown;
mod key_index;
mod key_list;
mod list_file;
mod lock_order;
pub(crate) mod locking;
pub(crate) mod operator;
pub(crate) mod pushdown;
pub(crate) mod reader;
mod run;
pub(crate) mod select;
pub(crate) mod source;
pub(crate) mod tracing;
mod window;

pub use frame::Frame;
pub use reader::Reader;
pub use run::Run;
pub use select::SelectStream;
