//! Tests the gateway as a client: tokio-postgres for normal driver behavior, and raw messages for everything else.

mod driver;
mod formats;
mod limits;
mod raw;
mod support;
