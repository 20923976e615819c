//! The torture rig: clients work while faults strike, and checkers judge what the clients saw.
//! `docs/internals/testing.md` is its manual.
//!
//! A [`run`] lets [`workload`]s use a database through [`client`]s while the [`nemesis`] breaks a [`grid`]. All that it leaves is a directory with
//! the [`history`]. From that alone the [`verdict`] is made, with the help of [`check`], and shown as a [`report`].
//!
//! The rig looks from outside: it knows the programs, their configuration and the wire, and shares no logic with what it judges.

pub mod check;
pub mod client;
pub mod edn;
pub mod grid;
pub mod history;
pub mod nemesis;
pub mod placement;
pub mod report;
pub mod run;
pub mod verdict;
pub mod workload;
