//! Setters with which tests configure the in-memory database.

use super::MemoryDatabase;
use crate::databases::Stemmers;

impl MemoryDatabase {
    /// Sets the database's option PLACEMENT, which defaults to `hash`.
    pub fn set_auto_placement(&self, is_auto: bool) {
        self.state.lock().has_auto_placement = is_auto;
    }

    /// Sets the number of replica sets that the placement advisor sees, which defaults to 1.
    pub fn set_replica_sets(&self, sets: usize) {
        self.state.lock().replica_sets = sets;
    }

    /// Sets the most rows in a page of a scan.
    ///
    /// # Panics
    /// If `rows` is 0.
    pub fn set_page_rows(&self, rows: usize) {
        assert!(rows > 0, "a scan must advance");
        self.state.lock().page_rows = rows;
    }

    /// Sets the default collation, before the first table is created.
    pub fn set_default_collation(&self, name: &str) {
        self.state.lock().collation = Some(name.into());
    }

    /// Sets the default collation as `ICU_LOCALE` does, before the first table is created.
    pub fn set_icu_locale(&self, collation: &str) {
        self.set_default_collation(collation);
        self.state.lock().has_icu_provider = true;
    }

    /// Sets the option STEMMERS, before the first table is created.
    pub fn set_stemmers(&self, stemmers: Stemmers) {
        self.state.lock().stemmers = stemmers;
    }

    /// Sets the feature level that sessions see, which by default enables every feature.
    pub fn set_feature_level(&self, level: u32) {
        self.state.lock().feature_level = level;
    }
}
