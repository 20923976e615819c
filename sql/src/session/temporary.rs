//! Connects a session to its temporary objects. Once the session has created one, [`wrap`] adds them to each of its
//! transactions.

use std::sync::Arc;

use super::Session;
use super::transaction::OpenTransaction;
use crate::catalog::Catalog;
use crate::error::Error;
use crate::exec::ddl::scope::creates_temporary;
use crate::exec::no_tables::NoTables;
use crate::parse::Ddl;
use crate::storage::Transaction;
use crate::temporary::{TemporaryStore, wrap};

impl OpenTransaction {
    /// Lets the transaction hold temporary objects.
    pub(super) fn wrap(&mut self, store: &Arc<TemporaryStore>) {
        if !std::mem::replace(&mut self.is_wrapped, true) {
            let inner = std::mem::replace(&mut self.transaction, Box::new(NoTables::default()));
            self.transaction = wrap(inner, store.clone());
        }
    }
}

impl Session {
    /// Before DDL: wraps the session's transactions from now on, if the statement creates a temporary object.
    pub(super) fn prepare_temporary(&mut self, ddl: &Ddl) -> Result<(), Error> {
        if self.state.has_temporary() {
            return Ok(());
        }
        // A schema that precedes `pg_temp` on the search path may have been dropped, which would make the new object
        // temporary. The check therefore uses an empty catalog, in which no such schema exists.
        let empty = Arc::new(Catalog::new(0, []).without(crate::catalog::Schema::INITIAL));
        if creates_temporary(&ddl.change, &self.session_context().for_statement(&empty, self.now()))? {
            self.state.set_has_temporary();
            self.open.iter_mut().for_each(|open| open.wrap(&self.state.temporary));
        }
        Ok(())
    }

    /// Wraps a new transaction of a session that has temporary objects.
    pub(super) fn wrap_transaction(&self, transaction: Box<dyn Transaction>) -> Box<dyn Transaction> {
        let store = &self.state.temporary;
        self.state.sequences.retain_temporary(&store.committed_objects());
        wrap(transaction, store.clone())
    }

    /// A stored catalog with the session's temporary objects.
    pub(super) fn with_temporary(&self, stored: Arc<Catalog>) -> Arc<Catalog> {
        if self.state.has_temporary() { self.state.temporary.merge(stored) } else { stored }
    }

    /// The gateway's catalog with the session's temporary objects.
    pub(super) fn cached_catalog(&self) -> Arc<Catalog> {
        self.with_temporary(self.database.cached_catalog())
    }

    /// DISCARD TEMP, which a rollback undoes.
    pub(super) fn discard_temporary(&mut self) -> Result<(), Error> {
        if self.state.has_temporary() {
            self.open_for_session_change()?;
            self.state.temporary.discard();
            self.open.iter_mut().for_each(|open| open.catalog = None);
        }
        Ok(())
    }
}
