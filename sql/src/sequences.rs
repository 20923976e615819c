//! The numbers of sequences, as one session draws them.
//!
//! Gateways take blocks from a stored [`counter`], so no number comes twice. `setval` and CYCLE begin a new *epoch*, and a session draws only from a
//! block of an epoch that was the newest at some time in its statement. It learns that by asking a leader, or, for an INSERT that can be repeated
//! unseen, by having the transaction compare the epoch together with the catalog, which costs no message.
//!
//! A block is fetched before each statement that is known to need one ([`Numbers::prepare`]), so `nextval` waits only
//! when that block runs out.

mod counter;
mod temporary;

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) use counter::{is_counted_in, position, restore};

use crate::catalog::{Catalog, Sequence};
use crate::error::{Error, SqlState};
use crate::storage::system_rows::{SystemRow, encode};
use crate::storage::{Block, Database, Transaction};

/// What a session knows of sequences.
#[derive(Debug, Default)]
pub(crate) struct Numbers(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// By counter: the least epoch from which may be drawn.
    epochs: HashMap<u128, u64>,
    /// By sequence: `currval`.
    current: HashMap<u32, i64>,
    /// The sequence of `lastval`.
    last: Option<u32>,
    /// By counter: `last_value` and `is_called` of temporary sequences.
    temporary: HashMap<u128, (i64, bool)>,
}

fn serves(block: &Block, sequence: &Sequence, epoch: u64) -> bool {
    block.given < block.size && block.epoch >= epoch && block.steps == sequence.steps
}

impl Numbers {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is drawn next has to make sure of its epoch again.
    pub(crate) fn forget_epochs(&self) {
        self.known().epochs.clear();
    }

    /// DISCARD SEQUENCES.
    pub(crate) fn discard(&self) {
        let mut known = self.known();
        *known = Known { temporary: std::mem::take(&mut known.temporary), ..Known::default() };
    }

    /// Takes the epoch of the gateway's block for the newest; `transaction` fails with 40001 if it is not.
    pub(crate) fn presume_epoch(
        &self,
        database: &dyn Database,
        sequence: &Sequence,
        transaction: &mut dyn Transaction,
    ) {
        if sequence.is_temporary() {
            return;
        }
        let block = *database.sequence_blocks().of(sequence.counter).block();
        // One that cycles may end the epoch by this very statement.
        if let Some(Block { epoch, .. }) = block.filter(|block| block.given < block.size && !sequence.steps.cycle) {
            transaction.expects(SystemRow::epoch(sequence.counter).key, (epoch > 0).then(|| encode(&epoch)));
            self.known().epochs.insert(sequence.counter, epoch);
        }
    }

    /// Sees to it that the gateway has a number for this session, unless another is quicker. Errors: 2200H, and those of transactions.
    pub(crate) async fn prepare(&self, database: &dyn Database, sequence: &Sequence) -> Result<(), Error> {
        if sequence.is_temporary() {
            return Ok(());
        }
        let known = self.known().epochs.get(&sequence.counter).copied();
        let epoch = match known {
            Some(epoch) => epoch,
            None => Box::pin(counter::epoch(database, sequence)).await?,
        };
        self.known().epochs.insert(sequence.counter, epoch);
        let stock = database.sequence_blocks().of(sequence.counter);
        let has_one = || stock.block().is_some_and(|block| serves(&block, sequence, epoch));
        if !has_one() {
            let _turn = stock.turn.lock().await;
            if !has_one() {
                let old = stock.block().take();
                let new = Box::pin(counter::take_block(database, sequence, old)).await?;
                *stock.block() = Some(new);
            }
        }
        Ok(())
    }

    /// `nextval`, if it needs no wait.
    pub(crate) fn try_next(&self, database: &dyn Database, sequence: &Sequence) -> Result<Option<i64>, Error> {
        if sequence.is_temporary() {
            return self.known().next_temporary(sequence).map(Some);
        }
        Ok(self.draw(database, sequence))
    }

    /// `nextval`.
    pub(crate) async fn next(&self, database: &dyn Database, sequence: &Sequence) -> Result<i64, Error> {
        loop {
            match self.try_next(database, sequence)? {
                Some(number) => return Ok(number),
                None => self.prepare(database, sequence).await?,
            }
        }
    }

    fn draw(&self, database: &dyn Database, sequence: &Sequence) -> Option<i64> {
        let mut known = self.known();
        let epoch = *known.epochs.get(&sequence.counter)?;
        let stock = database.sequence_blocks().of(sequence.counter);
        let mut block = stock.block();
        let block = block.as_mut().filter(|block| serves(block, sequence, epoch))?;
        let number = block.number(block.given);
        block.given += 1;
        known.current.insert(sequence.id, number);
        known.last = Some(sequence.id);
        Some(number)
    }

    /// `setval`. Errors: 22003, and those of transactions.
    pub(crate) async fn set(
        &self,
        database: &dyn Database,
        sequence: &Sequence,
        value: i64,
        called: bool,
    ) -> Result<(), Error> {
        let (min, max) = (sequence.steps.min, sequence.steps.max);
        if !(min..=max).contains(&value) {
            let message =
                format!("setval: value {value} is out of bounds for sequence \"{}\" ({min}..{max})", sequence.name);
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        if sequence.is_temporary() {
            self.known().temporary.insert(sequence.counter, (value, called));
        } else {
            let epoch = counter::set(database, sequence, value, called).await?;
            database.sequence_blocks().of(sequence.counter).block().take_if(|block| block.epoch < epoch);
            self.known().epochs.insert(sequence.counter, epoch);
        }
        if called {
            self.known().current.insert(sequence.id, value);
        }
        Ok(())
    }

    /// `last_value` and `is_called`.
    pub(crate) async fn position(&self, database: &dyn Database, sequence: &Sequence) -> Result<(i64, bool), Error> {
        if sequence.is_temporary() {
            return Ok(self.known().temporary_position(sequence));
        }
        position(database, sequence).await
    }

    /// `currval`. Errors: 55000.
    pub(crate) fn current(&self, sequence: &Sequence) -> Result<i64, Error> {
        self.known()
            .current
            .get(&sequence.id)
            .copied()
            .ok_or_else(|| undefined(&format!("currval of sequence \"{}\"", sequence.name)))
    }

    /// `lastval`. Errors: 55000.
    pub(crate) fn last(&self, catalog: &Catalog) -> Result<i64, Error> {
        let last = self.last_sequence().and_then(|id| catalog.sequence_by_id(id));
        self.current(last.ok_or_else(|| undefined("lastval"))?)
    }

    /// The OID of the sequence that `lastval` reads.
    pub(crate) fn last_sequence(&self) -> Option<u32> {
        self.known().last
    }
}

fn undefined(what: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("{what} is not yet defined in this session"))
}
