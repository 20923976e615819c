//! An evaluation context for the unit tests of the crates above: in Berlin, at 2024-07-01 12:00 UTC.

use std::sync::Arc;

use super::{CatalogInfo, EvalContext, SessionInfo, SideEffects};
use crate::catalog::Rights;
use crate::error::Error;
use crate::format::FormatSettings;
use crate::types::EnumLabel;
use crate::value::{TimeZone, USECS_PER_DAY, days_from_civil};

pub struct TestContext {
    format: FormatSettings,
    now: i64,
}

pub fn test_context() -> TestContext {
    let now = days_from_civil(2024, 7, 1) * USECS_PER_DAY + USECS_PER_DAY / 2;
    let format = FormatSettings {
        time_zone: TimeZone::parse("Europe/Berlin").expect("known"),
        now: Some(now),
        ..FormatSettings::default()
    };
    TestContext { format, now }
}

impl EvalContext for TestContext {
    fn transaction_timestamp(&self) -> i64 {
        self.now
    }

    fn statement_timestamp(&self) -> i64 {
        self.now
    }

    fn format(&self) -> &FormatSettings {
        &self.format
    }

    fn setting(&self, name: &str) -> Option<String> {
        (name == "TimeZone").then(|| self.format.time_zone.name().to_owned())
    }
}

impl SessionInfo for TestContext {
    fn database(&self) -> &str {
        "demo"
    }

    fn user(&self) -> &str {
        "alice"
    }

    fn backend_pid(&self) -> i32 {
        42
    }

    fn rights(&self) -> Result<Arc<Rights>, Error> {
        Rights::of_session(Default::default(), self.user(), None, None).map(Into::into)
    }
}

impl SideEffects for TestContext {
    fn change_setting(&self, _: &str, value: &str, _: bool) -> Result<String, Error> {
        Ok(value.to_owned())
    }
}

impl CatalogInfo for TestContext {
    fn relation_oid(&self, name: &str) -> Result<Option<u32>, Error> {
        Ok((name == "known").then_some(16_384))
    }

    fn relation_name(&self, oid: u32) -> Option<String> {
        (oid == 16_384).then(|| "known".to_owned())
    }

    fn is_uncommitted_label(&self, _: u32, _: &EnumLabel) -> bool {
        false
    }
}
