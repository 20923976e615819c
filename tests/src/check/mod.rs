//! Checkers. Each tests the clients' observations against one guarantee, and its error names the observation that
//! violates it. Each is tested with histories that it must reject.

pub mod acknowledged;
pub mod bank;
pub mod mirror;
