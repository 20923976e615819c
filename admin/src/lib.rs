//! `quorate-admin`: the operators' tool.
//!
//! The tool speaks the gRPC contract of `quorate-proto`, and SQL for exports and imports, so it builds and runs without
//! the server.
//!
//! - [`argv`] normalizes the spellings that operators use into those that the parser accepts
//! - [`cli`] is the grammar, and with it the help
//! - [`client`] finds a responding instance and classifies failures; [`auth`] authenticates the operator
//! - [`commands`] implements each command
//! - [`wait`] follows a change until it is done
//! - [`render`], [`inspect`] and [`table`] format responses, and [`zone`] times; [`printable`] escapes terminal control
//!   characters in user data
//! - [`style`] fits screens to a terminal
//!
//! Results go to standard output, progress and errors to standard error. See [`Exit`] for the exit codes.

pub mod argv;
pub mod auth;
pub mod cli;
pub mod client;
pub mod commands;
pub mod inspect;
pub mod printable;
pub mod render;
pub mod style;
pub mod table;
pub mod wait;
pub mod zone;

/// How a command ended, as its exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Done.
    Done = 0,
    /// Refused, or it failed.
    Refused = 1,
    /// The command line is wrong.
    Usage = 2,
    /// No instance answers, or no majority of the management instances.
    Unreachable = 3,
    /// The time limit of `-wait` expired. The change continues.
    TimedOut = 4,
}
