//! The programs of scans: made by the SQL engine at a gateway, run by an element beside its rows.
//!
//! To the transaction layer they are bytes, and so are the errors that they report; both are the SQL engine's.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::program::{self, Runner};
use quorate_txn::traits::{Programs, RowProgram};

/// After so many rows other threads get the processor. Whatever their priorities, the system may leave one that was woken waiting until its next tick, for milliseconds.
const ROWS_AT_A_STRETCH: usize = 512;

/// Runs the SQL engine's programs.
#[derive(Clone, Copy, Debug)]
pub struct SqlPrograms;

/// A program at work, without its runner once a panic has left it in a state that nobody knows. Programs come from any session, so a panic is an error of the
/// statement (XX000), and nobody else's.
struct Running {
    runner: Option<Runner>,
    rows: usize,
}

fn wrong(error: Error) -> Bytes {
    program::encode_error(&error).into()
}

fn panicked() -> Bytes {
    wrong(Error::internal("a pushed-down scan panicked on a replica; see the log of that replica's instance"))
}

impl Programs for SqlPrograms {
    fn begin(&self, program: &[u8]) -> Result<Box<dyn RowProgram>, Bytes> {
        match Runner::new(program) {
            Ok(runner) => Ok(Box::new(Running { runner: Some(runner), rows: 0 })),
            Err(error) => Err(wrong(error)),
        }
    }
}

impl RowProgram for Running {
    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Bytes> {
        self.rows += 1;
        if self.rows.is_multiple_of(ROWS_AT_A_STRETCH) {
            std::thread::yield_now();
        }
        let runner = self.runner.as_mut().ok_or_else(panicked)?;
        catch_unwind(AssertUnwindSafe(|| runner.take(key, value))).map_or_else(
            |_| {
                self.runner = None;
                Err(panicked())
            },
            |full| full.map_err(wrong),
        )
    }

    fn meets(&mut self, value: &[u8]) -> bool {
        let Some(runner) = &mut self.runner else { return true };
        let passes = catch_unwind(AssertUnwindSafe(|| runner.passes(value)));
        self.runner.take_if(|_| passes.is_err());
        !matches!(passes, Ok(Ok(false)))
    }

    fn finish(self: Box<Self>) -> Result<Bytes, Bytes> {
        let runner = self.runner.ok_or_else(panicked)?;
        catch_unwind(AssertUnwindSafe(|| runner.finish()))
            .map_or_else(|_| Err(panicked()), |output| output.map_err(wrong))
    }
}
