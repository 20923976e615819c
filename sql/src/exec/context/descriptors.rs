//! The large objects that a transaction has open.
//!
//! A descriptor is closed when its transaction ends, or rolls back to a savepoint from before it was opened. Its
//! position survives such a rollback, but a statement that is retried starts from the old position again.

use crate::error::{Error, SqlState};

/// An open large object.
#[derive(Clone, Copy)]
pub(crate) struct Descriptor {
    pub oid: u32,
    pub position: i64,
    pub is_writable: bool,
    /// The object's version when it was opened.
    pub version: i64,
    /// The number of savepoints that the session had made when it was opened.
    pub savepoints: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Descriptors {
    open: Vec<Option<Descriptor>>,
    own_version: Option<i64>,
}

impl Descriptors {
    /// Returns the lowest free number.
    pub(crate) fn add(&mut self, descriptor: Descriptor) -> i32 {
        let number = self.open.iter().position(Option::is_none).unwrap_or_else(|| {
            self.open.push(None);
            self.open.len() - 1
        });
        self.open[number] = Some(descriptor);
        number as i32
    }

    /// Errors: 42704.
    pub(crate) fn get(&mut self, number: i32) -> Result<&mut Descriptor, Error> {
        usize::try_from(number).ok().and_then(|at| self.open.get_mut(at)?.as_mut()).ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_OBJECT, format!("invalid large-object descriptor: {number}"))
                .with_hint("A descriptor is valid only in the transaction that opened it.")
        })
    }

    /// Errors: 42704.
    pub(crate) fn close(&mut self, number: i32) -> Result<(), Error> {
        self.get(number)?;
        self.open[number as usize] = None;
        Ok(())
    }

    pub(crate) fn close_if(&mut self, is_closed: impl Fn(&Descriptor) -> bool) {
        for descriptor in &mut self.open {
            descriptor.take_if(|it| is_closed(it));
        }
    }

    /// The version of the large objects that this transaction writes.
    pub(crate) fn own_version(&mut self) -> i64 {
        *self.own_version.get_or_insert_with(rand::random)
    }
}
