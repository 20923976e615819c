//! The steps by which a new grid gets its first superuser and its first database.
//!
//! Each step follows from the model alone, so any active manager continues after a crash. A grid that was ever secured
//! keeps its passwords, and one that ever had a database gets none.

use crate::model::Model;
use crate::model::options::RequestId;

/// The request of the first attempt to create the database. Each later attempt takes the next number.
const FIRST_REQUEST: RequestId = 0xB007_5742_0000_0000;

/// The bootstrap steps that the configuration asks for.
#[derive(Clone, Copy, Debug)]
pub struct RequestedSteps {
    /// A superuser with a password.
    pub password: bool,
    /// A database.
    pub database: bool,
}

/// The next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the superuser, and require passwords.
    Secure,
    /// Create the database with this request.
    Create(RequestId),
    /// The database is being created.
    Wait,
}

/// `None` once the bootstrap has finished.
#[must_use]
pub fn next(model: &Model, wanted: RequestedSteps) -> Option<Step> {
    if wanted.password && model.roles.seed.is_none() {
        return Some(Step::Secure);
    }
    // Count by the last attempt, because the model drops the oldest failures.
    let attempts = model.failed_creations.iter().filter_map(|(request, _)| request.checked_sub(FIRST_REQUEST));
    let failures =
        attempts.filter(|attempt| *attempt < u64::from(model.next.database)).max().map_or(0, |last| last + 1);
    let request = FIRST_REQUEST + failures;
    if model.being_created(request).is_some() {
        return Some(Step::Wait);
    }
    // Every attempt uses up a number.
    (wanted.database && u64::from(model.next.database) == 1 + failures).then_some(Step::Create(request))
}

#[cfg(test)]
mod tests {
    use quorate_levels::NEWEST_LEVEL;

    use super::*;
    use crate::commands::databases::{Change, Definition};
    use crate::commands::{Command, roles};
    use crate::model::roles::Secret;
    use crate::testing::{FIXED_TIME, accept, grid, loaded};

    const ALL: RequestedSteps = RequestedSteps { password: true, database: true };

    fn change(model: &mut Model, change: Change) {
        accept(model, Command::Databases { change, at_ms: FIXED_TIME });
    }

    fn create(model: &mut Model) -> RequestId {
        let Some(Step::Create(request)) = next(model, ALL) else { panic!("{:?}", next(model, ALL)) };
        let definition = Definition { name: "app".to_owned(), ..Definition::default() };
        change(model, Change::Create { request, definition, by: String::new() });
        assert_eq!(next(model, ALL), Some(Step::Wait));
        request
    }

    #[test]
    fn a_failed_creation_is_retried_but_a_dropped_database_is_not_recreated() {
        let mut model = Model { level: NEWEST_LEVEL, ..grid(3, 3) };
        assert_eq!(next(&model, RequestedSteps { password: false, database: false }), None);
        assert_eq!(next(&model, ALL), Some(Step::Secure));
        let (verifier, seed) = (Secret("v".to_owned()), Secret("s".to_owned()));
        let secure = roles::Change::Secure { superuser: "ann".to_owned(), verifier, seed };
        accept(&mut model, Command::Roles { change: secure, at_ms: FIXED_TIME });

        let request = create(&mut model);
        change(&mut model, Change::Abort { request, reason: "no majority".to_owned() });
        let request = create(&mut model);
        change(&mut model, Change::Complete { request });
        assert_eq!(next(&model, ALL), None);
        change(&mut model, Change::Drop { database: 2, by: String::new() });
        assert_eq!(next(&model, ALL), None);
    }

    #[test]
    fn a_grid_with_a_database_gets_no_other() {
        assert_eq!(next(&loaded(3, 3, None), RequestedSteps { password: false, database: true }), None);
    }
}
