//! `quorate migrate`: copies a PostgreSQL database into a grid, as an ordinary client of both.
//!
//! 1. `source` opens one read-only snapshot, and `dump` turns pg_dump's output for it into statements.
//! 2. `check` tries them all in a scratch database, so a refusal comes before any row is copied.
//! 3. `load` fills a `staging` database, which gets the requested name last. `rows` copies and verifies each table.
//!    `copy` runs these three steps.
//! 4. With `--follow`, `follow` then applies the source's later changes until a cutover, and with `--reverse` the
//!    grid's changes after it.
//!
//! Invariants: only `follow` changes the source. A database with the requested name is complete. No password appears
//! in a message or on a command line.

mod args;
mod check;
mod copy;
mod dump;
mod error;
mod follow;
mod load;
mod locale;
mod plan;
mod retry;
mod rows;
mod session;
mod settings;
mod source;
mod spread;
mod staging;
mod terminal;
mod tokens;

use std::io::Write as _;

use quorate_shell::printable;
use quorate_shell::wire::Target;

pub use crate::args::Args;
use crate::error::Error;
use crate::staging::Staging;
use crate::terminal::{interruptible, print_line};

/// Runs the command, and returns its exit code.
pub async fn run(args: Args) -> u8 {
    let outcome = match endpoints(&args) {
        Ok((from, to)) => {
            let mut staging = Staging::new(to);
            let is_live = args.follow || args.cutover || args.abort || args.reverse || args.cutback;
            let outcome = if is_live && !args.check {
                Box::pin(follow::run(&args, &from, &mut staging)).await
            } else {
                interruptible(copy::migrate(&args, &from, &mut staging)).await
            };
            if args.keep_incomplete && staging.is_resumable() {
                print_line(&format!("Kept {}. Run the command again to resume.", staging.name()));
            } else if let Err(error) = staging.discard().await {
                let name = staging.name();
                print_line(&format!("{name} could not be dropped ({error}). The next run without --check drops it."));
            }
            outcome
        }
        Err(error) => Err(error),
    };
    outcome.unwrap_or_else(|error| {
        let _ = writeln!(std::io::stderr(), "error: {}", printable::text(&error.to_string()));
        1
    })
}

fn endpoints(args: &Args) -> Result<(Target, Target), Error> {
    let parse = |url: &str, side| {
        let target = url.parse::<Target>().map_err(|failure| Error::Connection { side, failure })?;
        if !target.names_database {
            return Err(Error::Invalid(format!("the {side} URL must end with a database name")));
        }
        Ok(target)
    };
    let mut from = parse(&args.from, source::SIDE)?;
    from.allows_legacy_passwords = true;
    if let Ok(password) = std::env::var("QUORATE_SOURCE_PASSWORD") {
        from.set_password(password.into_bytes());
    }
    let mut to = parse(args.to.as_deref().unwrap_or(quorate_shell::DEFAULT_URL), staging::SIDE)?;
    if args.to.is_none() {
        to.database.clone_from(&from.database);
    }
    for target in [&mut from, &mut to] {
        "quorate migrate".clone_into(&mut target.application_name);
    }
    Ok((from, to))
}
