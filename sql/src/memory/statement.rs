//! [`StatementControl`] for the in-memory database. A read view is a commit number, and [`Declarations`] are ignored.

use std::any::Any;
use std::time::Duration;

use quorate_async_trait::async_trait;

use super::MemoryTransaction;
use crate::error::Error;
use crate::storage::{Declarations, DetachedReadView, Isolation, StatementControl, Transaction as _};

#[async_trait]
impl StatementControl for MemoryTransaction {
    fn declare(&mut self, _: Declarations) {}

    fn set_lock_timeout(&mut self, timeout: Option<Duration>) {
        self.lock_timeout = timeout;
    }

    fn is_optimistic(&mut self) -> bool {
        false
    }

    fn may_skip_locks(&self) -> bool {
        false
    }

    fn take_skipped_sets(&mut self) -> Vec<u32> {
        Vec::new()
    }

    async fn end(&mut self) -> Result<(), Error> {
        Ok(())
    }

    async fn restart(&mut self) -> Result<(), Error> {
        self.validate().await
    }

    async fn detach_read_view(&mut self) -> Result<Option<DetachedReadView>, Error> {
        Ok(Some(Box::new(self.read_view)))
    }

    fn swap_read_view(&mut self, view: &mut dyn Any) {
        std::mem::swap(&mut self.read_view, view.downcast_mut().expect("it was detached here"));
    }

    fn renew_read_view(&mut self) -> Option<DetachedReadView> {
        if self.isolation != Some(Isolation::ReadCommitted) || self.historical_catalog.is_some() {
            return None;
        }
        let now = self.database.state.lock().clock;
        Some(Box::new(self.read_view.replace(now)))
    }
}
