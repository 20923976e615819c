//! Errors on their way through the engine: ours travel inside its own and come out as they were.

use std::io::ErrorKind;

use datafusion::common::DataFusionError;
use quorate_sql::error::{Error, SqlState};

/// Ours, for the engine to carry.
pub fn to_engine(error: Error) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

/// The engine's, or ours that it carried.
pub fn from_engine(error: DataFusionError) -> Error {
    if is_out_of_disk(&error) {
        return out_of_disk();
    }
    match error {
        DataFusionError::External(inner) => match inner.downcast::<Error>() {
            Ok(own) => *own,
            Err(other) => Error::internal(other.to_string()),
        },
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => from_engine(*inner),
        DataFusionError::Shared(inner) => match std::sync::Arc::try_unwrap(inner) {
            Ok(inner) => from_engine(inner),
            // Several operators have been told of it.
            Err(shared) => match shared.find_root() {
                DataFusionError::External(inner) => match inner.downcast_ref::<Error>() {
                    Some(own) => own.clone(),
                    None => Error::internal(inner.to_string()),
                },
                DataFusionError::ResourcesExhausted(text) => exhausted(text),
                other => Error::internal(other.to_string()),
            },
        },
        DataFusionError::ArrowError(inner, _) => match *inner {
            datafusion::arrow::error::ArrowError::ExternalError(inner) => match inner.downcast::<Error>() {
                Ok(own) => *own,
                Err(other) => match other.downcast::<DataFusionError>() {
                    Ok(inner) => from_engine(*inner),
                    Err(other) => Error::internal(other.to_string()),
                },
            },
            other => Error::internal(other.to_string()),
        },
        DataFusionError::ResourcesExhausted(text) => exhausted(&text),
        DataFusionError::NotImplemented(text) => Error::unsupported(text, "Write the query in another way."),
        DataFusionError::Plan(text) if text.contains("subquery") => {
            Error::unsupported(format_args!("this form of a subquery ({text})"), "Write it as a join.")
        }
        other => Error::internal(other.to_string()),
    }
}

/// 53100.
pub fn out_of_disk() -> Error {
    Error::new(SqlState::DISK_FULL, "not enough disk space for the query's temporary files")
        .with_detail(
            "The temporary files of all queries on an instance are limited to spill_limit, and cannot grow \
             when free space is close to disk_reserve.",
        )
        .with_hint("Select fewer rows or columns, raise spill_limit, or free disk space in the data directory.")
}

/// The engine has no kind of error for its own limit, only words.
pub fn is_out_of_disk(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes
        .filter_map(|cause| cause.downcast_ref::<std::io::Error>())
        .any(|cause| cause.kind() == ErrorKind::StorageFull || cause.to_string().contains("max_temp_directory_size"))
}

fn exhausted(detail: &str) -> Error {
    Error::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail(detail.to_owned())
        .with_hint("Select fewer rows or columns, or raise memory_limit.")
}
