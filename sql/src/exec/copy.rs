//! COPY: lines to rows and rows to lines.

use bytes::BytesMut;

use super::row_writer::{KeyCheck, RowWriter};
use super::triggers::Triggers;
use super::{Run, SelectStream, StatementEnd, evaluate};
use crate::error::{Error, SqlState};
use crate::format::copy::{CopyOptions, CopyReader, write_record};
use crate::format::{decode_text, encode_text};
use crate::parse::ddl::TriggerEvent;
use crate::plan::expression::Expr;
use crate::plan::routine_call::Calls as _;
use crate::plan::select::SelectPlan;
use crate::plan::write::CopyInPlan;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// COPY FROM under way.
pub struct CopyInState {
    reader: CopyReader,
    writer: Box<RowWriter>,
    defaults: Vec<Value>,
    /// Columns whose defaults differ from row to row, such as `gen_random_uuid()`.
    volatile: Vec<usize>,
    /// Columns whose defaults call routines.
    calling: Vec<usize>,
    /// Whether a default, a check or a trigger may run a VOLATILE routine, which must see the earlier rows.
    has_effects: bool,
    triggers: Option<Box<Triggers>>,
    rows: u64,
    since_yield: usize,
}

impl CopyInState {
    /// At the beginning of the data.
    ///
    /// # Errors
    /// What evaluating defaults reports.
    pub fn new(plan: &CopyInPlan, run: &Run) -> Result<CopyInState, Error> {
        let once = |default: &Expr| {
            if default.is_volatile() || default.calls_routine() {
                Ok(Value::Null)
            } else {
                default.eval(&run.scope(), &[])
            }
        };
        let (calling, plain): (Vec<_>, Vec<_>) =
            (0..plan.defaults.len()).partition(|column| plan.defaults[*column].calls_routine());
        let triggers = Triggers::of(&plan.target, &[TriggerEvent::Insert], &run.context);
        // A duplicate key must be reported before AFTER triggers fire.
        let check = if triggers.is_some() { KeyCheck::Statement } else { KeyCheck::Storage };
        let has_effects = plan.target.has_effects()
            || plan.defaults.iter().any(Expr::has_effects)
            || triggers.as_ref().is_some_and(|triggers| triggers.run_between_rows());
        let mut writer = Box::new(RowWriter::new(plan.target.clone(), check));
        if !has_effects && triggers.as_ref().is_some_and(|triggers| triggers.queue_rows()) {
            writer.check_all_keys();
        }
        Ok(CopyInState {
            reader: CopyReader::new(plan.options.clone()),
            writer,
            defaults: plan.defaults.iter().map(once).collect::<Result<_, _>>()?,
            volatile: plain.into_iter().filter(|column| plan.defaults[*column].is_volatile()).collect(),
            calling,
            has_effects,
            triggers,
            rows: 0,
            since_yield: 0,
        })
    }

    /// Takes a piece of the data, of any length.
    ///
    /// # Errors
    /// 22P04 and others with the line as their context.
    pub async fn data(
        &mut self,
        plan: &CopyInPlan,
        run: &Run,
        transaction: &mut dyn Transaction,
        data: &[u8],
    ) -> Result<(), Error> {
        self.begin(run, transaction).await?;
        self.reader.push(data);
        while let Some(mut row) = self.row(plan, run, false)? {
            self.write(&mut row, plan, run, transaction).await.map_err(|error| self.in_context(plan, error))?;
            self.since_yield += 1;
            if self.since_yield >= super::BATCH_ROWS {
                self.since_yield = 0;
                crate::cancel::yield_now().await;
            }
        }
        Ok(())
    }

    /// Ends the data; the number of rows.
    ///
    /// # Errors
    /// As [`CopyInState::data`].
    pub async fn finish(
        mut self,
        plan: &CopyInPlan,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<u64, Error> {
        self.begin(run, transaction).await?;
        if let Some(mut row) = self.row(plan, run, true)? {
            self.write(&mut row, plan, run, transaction).await.map_err(|error| self.in_context(plan, error))?;
        }
        let (changed, mut end) = (self.writer.finish_part(&run.context, transaction).await?, StatementEnd::default());
        end.add_part(changed, self.triggers.take(), run, transaction).await?;
        end.finish(run, transaction).await?;
        Ok(self.rows)
    }

    /// Fires the BEFORE STATEMENT triggers on the first call.
    async fn begin(&mut self, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
        match &mut self.triggers {
            Some(triggers) => Box::pin(triggers.begin(run, transaction)).await,
            None => Ok(()),
        }
    }

    async fn write(
        &mut self,
        row: &mut Row,
        plan: &CopyInPlan,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        for column in &self.calling {
            let default = &plan.defaults[*column..=*column];
            row[*column] = Box::pin(evaluate::values(default, &[], run, transaction)).await?.swap_remove(0);
        }
        if let Some(triggers) = &self.triggers
            && !Box::pin(triggers.before_row(None, Some(&mut *row), run, transaction)).await?
        {
            return Ok(());
        }
        if plan.target.table.has_storage() {
            self.writer.change(None, Some(&mut row[..]), &run.context, transaction).await?;
        } else {
            Box::pin(self.writer.complete(row, &run.context, transaction)).await?;
        }
        if self.has_effects {
            Box::pin(self.writer.write_held(transaction)).await?;
        }
        if let Some(triggers) = &mut self.triggers {
            Box::pin(triggers.after_row(None, Some(&row[..]), run, transaction)).await?;
        }
        self.rows += 1;
        Ok(())
    }

    /// The next line as a whole row.
    fn row(&mut self, plan: &CopyInPlan, run: &Run, last: bool) -> Result<Option<Vec<Value>>, Error> {
        let table = &plan.target.table;
        let record = if last { self.reader.finish() } else { self.reader.next_record() };
        let row = match record {
            Ok(None) => return Ok(None),
            Ok(Some(record)) => {
                // A lone empty field is an empty line of a table without columns.
                let given = record.len();
                if given > plan.columns.len() {
                    Err((Error::new(SqlState::BAD_COPY_FILE_FORMAT, "extra data after last expected column"), None))
                } else if given < plan.columns.len() {
                    let missing = &table.columns[plan.columns[given]].name;
                    Err((
                        Error::new(SqlState::BAD_COPY_FILE_FORMAT, format!("missing data for column \"{missing}\"")),
                        None,
                    ))
                } else {
                    let mut row = self.defaults.clone();
                    for column in &self.volatile {
                        row[*column] = plan.defaults[*column].eval(&run.scope(), &[])?;
                    }
                    let read = (0..given).try_for_each(|n| {
                        let column = &table.columns[plan.columns[n]];
                        row[plan.columns[n]] = match record.get(n) {
                            None => Value::Null,
                            Some(text) => {
                                let value = decode_text(text, &column.ty, &run.context.format);
                                value.map_err(|error| (error, Some(format!(", column {}: \"{text}\"", column.name))))?
                            }
                        };
                        Ok(())
                    });
                    read.map(|()| row)
                }
            }
            Err(error) => Err((error, None)),
        };
        row.map(Some).map_err(|(error, field)| {
            error.with_context(format!("COPY {}, line {}{}", table.name, self.reader.line(), field.unwrap_or_default()))
        })
    }

    fn in_context(&self, plan: &CopyInPlan, error: Error) -> Error {
        error.with_context(format!("COPY {}, line {}", plan.target.table.name, self.reader.line()))
    }
}

/// Some lines of COPY TO.
#[derive(Default)]
pub struct CopyLines {
    data: BytesMut,
    /// Where each line ends.
    ends: Vec<usize>,
}

impl CopyLines {
    /// One line after another, each with its line feed. A line is a row, or the header.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.data[start..*end])
    }
}

/// COPY TO under way.
pub struct CopyOutState {
    stream: SelectStream,
    header_due: bool,
    rows: u64,
}

impl CopyOutState {
    /// At the beginning.
    ///
    /// # Errors
    /// As [`SelectStream::new`].
    pub fn new(plan: &SelectPlan, options: &CopyOptions, run: &Run) -> Result<CopyOutState, Error> {
        Ok(CopyOutState { stream: SelectStream::new(plan, run)?, header_due: options.header, rows: 0 })
    }

    /// Rows given out so far.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// The next lines; `None` at the end.
    ///
    /// # Errors
    /// As [`SelectStream::next`].
    pub async fn next(
        &mut self,
        plan: &SelectPlan,
        options: &CopyOptions,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<Option<CopyLines>, Error> {
        let CopyLines { data: mut out, ends: mut line_ends } = CopyLines::default();
        if std::mem::take(&mut self.header_due) {
            write_record(plan.columns.iter().map(|column| Some(column.name.as_str())), options, &mut out);
            line_ends.push(out.len());
        }
        if let Some(rows) = self.stream.next(plan, run, transaction).await? {
            let mut text = BytesMut::new();
            let mut ends: Vec<Option<(usize, usize)>> = Vec::with_capacity(plan.columns.len());
            for row in rows {
                text.clear();
                ends.clear();
                for (value, column) in row.iter().zip(&*plan.columns) {
                    value.admit_copy()?;
                    let start = text.len();
                    encode_text(value, &column.ty, &run.context.format, &mut text);
                    ends.push((!value.is_null()).then_some((start, text.len())));
                }
                let whole = std::str::from_utf8(&text).map_err(|_| Error::internal("text output is not UTF-8"))?;
                write_record(ends.iter().map(|field| field.map(|(start, end)| &whole[start..end])), options, &mut out);
                line_ends.push(out.len());
                self.rows += 1;
            }
        }
        Ok((!line_ends.is_empty()).then_some(CopyLines { data: out, ends: line_ends }))
    }
}
