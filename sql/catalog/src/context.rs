//! The context in which casts, operators and functions are evaluated. The executor and pushdown plans implement it.

mod catalog;
mod routine_call;
mod session;
mod side_effects;
pub mod testing;

use std::sync::Arc;

pub use catalog::CatalogInfo;
pub use routine_call::RoutineCall;
pub use session::{Endpoints, OpenCursor, PreparedStatement, SessionInfo};
pub use side_effects::{GridCall, SequenceCall, SessionCall, SideEffects};

use crate::corrections::Semantics;
use crate::databases::{Ctype, Stemmers};
use crate::format::FormatSettings;

/// The clock, the settings and the locale of an evaluation. The supertraits add the session, the catalog and side
/// effects. Times are microseconds since 2000-01-01 UTC, as in `Value::TimestampTz`.
pub trait EvalContext: SessionInfo + CatalogInfo + SideEffects + Send + Sync {
    /// When the transaction began: `now()`.
    fn transaction_timestamp(&self) -> i64;
    /// When the statement arrived.
    fn statement_timestamp(&self) -> i64;
    /// The time now.
    fn clock_timestamp(&self) -> i64 {
        crate::value::timestamp_from_system(std::time::SystemTime::now())
    }
    /// Time zone, date style and the other settings on which text depends.
    fn format(&self) -> &FormatSettings;
    /// The value of a setting, as SHOW prints it; `None` if there is none of that name.
    fn setting(&self, name: &str) -> Option<String>;
    /// The ICU collation of strings that have none of their own; `None` for byte order.
    fn default_collation(&self) -> Option<Arc<str>> {
        None
    }
    /// Whether the default collation comes from `ICU_LOCALE`, and so maps the case of letters too.
    fn has_icu_provider(&self) -> bool {
        false
    }
    /// The `LC_CTYPE` of the database connected to.
    fn ctype(&self) -> Ctype {
        Ctype::Unicode
    }
    /// The option STEMMERS of the database connected to.
    fn stemmers(&self) -> Stemmers {
        Stemmers::default()
    }
    /// The newest semantics that every binary in the grid implements.
    fn grid_semantics(&self) -> Semantics {
        Semantics::CURRENT
    }
    /// A random number in [0, 1).
    fn random(&self) -> f64 {
        rand::random()
    }
    /// Makes the session's random numbers a sequence that depends only on `seed`, which is between -1 and 1.
    fn set_seed(&self, _seed: f64) {}
}
