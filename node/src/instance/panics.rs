//! Keeps a panic in a job, such as a backup or a redistribution, from ending the instance.
//!
//! A job holds no replicated state: it works through transactions and resumes from what is stored, as it does after a
//! change of the active manager. Ending the process would only pass the same job, and the same panic, to the next
//! manager. Work that does change a replica runs with [`END_PROCESS`] or [`quorate_raft::abort_on_panic`] instead.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use quorate_platform::OnPanic;

/// The panic rule for tasks without which the instance must not run.
pub(super) const END_PROCESS: OnPanic = OnPanic::EndProcess(quorate_raft::fatal);

/// A job panicked. The panic hook has logged where.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("internal error: {0} (see the log of the active management instance)")]
pub(super) struct JobPanic(pub String);

/// Runs `job`, and turns a panic in it into an error.
pub(super) fn catch<T>(job: impl Future<Output = T>) -> impl Future<Output = Result<T, JobPanic>> {
    AssertUnwindSafe(job).catch_unwind().map(|ended| {
        ended.map_err(|payload| {
            let text = payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref::<&str>().copied());
            JobPanic(text.unwrap_or("panic").to_owned())
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_becomes_an_error_with_its_message() {
        let job = async |number: u32| match number {
            0 => panic!("a literal"),
            1 => panic!("number {number}"),
            _ => number,
        };
        assert_eq!(catch(job(0)).await, Err(JobPanic("a literal".to_owned())));
        assert_eq!(catch(job(1)).await, Err(JobPanic("number 1".to_owned())));
        assert_eq!(catch(job(2)).await, Ok(2));
    }
}
