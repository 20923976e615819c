//! The building blocks with which operators work on more rows than fit in memory.
//!
//! An operator checks whether its rows fit in its [`Reservation`]. If not, it continues with a [`Sorter`], with hash
//! [`Partitions`] or with a plain [`Spool`]. No input is read twice and no volatile expression is evaluated twice, so
//! spilling changes neither a query's rows nor its effects. All three keep rows with equal keys in their input order.

mod codec;
mod partitions;
mod reservation;
mod sort;
mod spool;

pub(crate) use partitions::{Partitions, hash_key};
pub(crate) use reservation::{Reservation, SpillContext, StatementSpace};
pub(crate) use sort::{SortedRows, Sorter, compare_rows, sort_rows};
pub(crate) use spool::{Spool, SpoolReader, SpoolSpace};
