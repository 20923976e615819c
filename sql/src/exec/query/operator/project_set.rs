//! Set-returning functions. A series is produced as it is read, since it may be too long to keep in memory.

use super::{Output, Pulled};
use crate::error::Error;
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::logical::expression::Expr;
use crate::logical::series::Series;
use crate::physical::operator::ProjectSet;
use crate::value::{Row, Value, row_memory};

pub(crate) struct State {
    input: SelectStream,
    pending: std::vec::IntoIter<Row>,
    /// The row being expanded, with the position in each set-returning function's result.
    current: Option<(Row, Vec<Elements>)>,
}

enum Elements {
    /// An array or NULL, and the index of the next element.
    Array(Value, usize),
    /// `None` after its last value.
    Series(Option<Series>),
}

impl Elements {
    fn new(set: &Expr, row: &[Value], frame: &Frame<'_>) -> Result<Elements, Error> {
        Ok(match set {
            Expr::Series(plan) => Elements::Series(plan.start(&frame.scope(), row)?),
            array => Elements::Array(array.eval(&frame.scope(), row)?, 0),
        })
    }

    /// Appends the next element to `row`, if there is one.
    fn append_to(&mut self, row: &mut Row, set: &Expr, frame: &Frame<'_>) -> Result<(), Error> {
        match (&mut *self, set) {
            (Elements::Array(Value::Array(array), index), _) => {
                row.extend(array.values().get(*index).cloned());
                *index += 1;
            }
            (Elements::Series(Some(series)), Expr::Series(plan)) => {
                let has_more = series.take(plan, &frame.context, 1, row)?;
                if !has_more {
                    *self = Elements::Series(None);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl State {
    pub(super) fn new(input: SelectStream) -> State {
        State { input, pending: Vec::new().into_iter(), current: None }
    }

    pub(super) async fn next(
        &mut self,
        plan: &ProjectSet,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        if self.current.is_none() && self.pending.len() == 0 {
            let Some(rows) = self.input.pull(&plan.input, frame, reader, demand).await? else { return Ok(None) };
            self.pending = rows.into_iter();
        }
        let mut output = Output::default();
        while !output.is_full() {
            let Some((row, sets)) = &mut self.current else {
                let Some(row) = self.pending.next() else { break };
                let sets = plan.arrays.iter().map(|set| Elements::new(set, &row, frame)).collect::<Result<_, _>>()?;
                self.current = Some((row, sets));
                continue;
            };
            let (mut expanded, mut has_element) = (Vec::with_capacity(row.len() + sets.len()), false);
            expanded.extend_from_slice(row);
            for (elements, set) in sets.iter_mut().zip(&plan.arrays) {
                let width = expanded.len() + 1;
                elements.append_to(&mut expanded, set, frame)?;
                has_element |= expanded.len() == width;
                expanded.resize(width, Value::Null);
            }
            if has_element {
                output.new_bytes += row_memory(&expanded[row.len()..]);
                output.push(expanded);
            } else {
                self.current = None;
            }
        }
        output.finish().await
    }
}
