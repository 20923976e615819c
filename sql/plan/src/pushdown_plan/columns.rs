//! The columns of the current row that expressions without a kernel need, decoded on demand.

use super::kernel::Compiler;
use crate::error::Error;
use crate::logical::expression::{Expr, Scope};
use crate::row::{RowCodec, RowView};
use crate::types::Type;
use crate::value::Value;

/// The codec of a table's layout in a plan, of which expressions see the columns at `stored_ordinals`.
pub(super) fn codec_of(layout: Vec<(Type, Value)>, stored_ordinals: &[usize]) -> Result<RowCodec, Error> {
    if stored_ordinals.iter().any(|ordinal| *ordinal >= layout.len()) {
        return Err(Error::internal("a pushdown plan names a column that its table does not have"));
    }
    let codec = RowCodec::new(layout.iter().map(|(ty, _)| ty.clone()));
    Ok(layout
        .into_iter()
        .enumerate()
        .fold(codec, |codec, (ordinal, (_, missing))| codec.with_missing(ordinal, missing)))
}

/// Pairs of a column's ordinal in the row that expressions see, and its ordinal in the stored row.
pub(super) type Columns = Vec<(usize, usize)>;

/// Tracks which columns are decoded for every row that reaches a step of a pushdown plan.
pub(super) struct DecodedColumns<'a> {
    pub compiler: &'a Compiler<'a>,
    is_decoded: Vec<bool>,
}

impl<'a> DecodedColumns<'a> {
    pub(super) fn new(compiler: &'a Compiler<'a>) -> DecodedColumns<'a> {
        DecodedColumns { compiler, is_decoded: vec![false; compiler.stored_ordinals.len()] }
    }

    /// The number of columns that expressions see.
    pub(super) fn width(&self) -> usize {
        self.is_decoded.len()
    }

    /// Appends the columns of joined relations up to `width`. The join supplies their values.
    pub(super) fn widen(&mut self, width: usize) {
        self.is_decoded.resize(width.max(self.width()), true);
    }

    /// The columns of `exprs` that are not decoded yet.
    pub(super) fn missing<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>) -> Result<Columns, Error> {
        let mut ordinals = used_ordinals(exprs);
        if ordinals.last().is_some_and(|ordinal| *ordinal >= self.is_decoded.len()) {
            return Err(Error::internal("a pushdown plan refers to a column that its rows do not have"));
        }
        ordinals.retain(|ordinal| !self.is_decoded[*ordinal]);
        Ok(ordinals.into_iter().map(|ordinal| (ordinal, self.compiler.stored_ordinals[ordinal])).collect())
    }

    /// The same, for a step that decodes them for every row.
    pub(super) fn add<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> Result<Columns, Error> {
        let columns = self.missing(exprs)?;
        columns.iter().for_each(|(ordinal, _)| self.is_decoded[*ordinal] = true);
        Ok(columns)
    }
}

/// The ordinals of the columns in `exprs`, sorted.
pub(super) fn used_ordinals<'e>(exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<usize> {
    let mut ordinals = Vec::new();
    for expr in exprs {
        expr.walk(&mut |part| {
            if let Expr::Column(ordinal) = part {
                ordinals.push(*ordinal);
            }
        });
    }
    ordinals.sort_unstable();
    ordinals.dedup();
    ordinals
}

/// The row that a pushdown plan is processing.
pub(super) struct CurrentRow<'a> {
    pub stored: RowView<'a>,
    pub codec: &'a RowCodec,
    /// Only the columns that were decoded for this row are valid.
    pub values: &'a mut [Value],
    pub scope: Scope<'a>,
}

impl CurrentRow<'_> {
    #[inline]
    pub(super) fn decode(&mut self, columns: &Columns) -> Result<(), Error> {
        if columns.is_empty() { Ok(()) } else { self.codec.decode_into(&self.stored, columns, self.values) }
    }
}
