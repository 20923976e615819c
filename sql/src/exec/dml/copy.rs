//! COPY FROM and COPY TO: converts between lines of data and rows.

mod input;

use bytes::{BufMut, BytesMut};

use self::input::CopyInput;
use super::partition_writer::PartitionWriter;
use super::row_writer::{KeyCheck, RowWriter};
use super::statement_end::StatementEnd;
use super::triggers::Triggers;
use crate::cancel::check_interrupt;
use crate::cast::with_object_names;
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::query::{Run, SelectStream, evaluate};
use crate::format::copy::{CopyOptions, write_record};
use crate::format::{Charset, copy_binary, encode_binary, encode_text};
use crate::logical::expression::Expr;
use crate::logical::routine_call::Calls as _;
use crate::logical::statement::CopyInPlan;
use crate::parse::ddl::TriggerEvent;
use crate::physical::select::SelectPlan;
use crate::response::Column;
use crate::statistics::{CopyProgress, Progress};
use crate::storage::{Isolation, Transaction};
use crate::value::{Row, Value};

/// Shows the progress in `pg_stat_progress_copy`.
fn report(progress: CopyProgress, run: &Run) {
    run.context.session_state.coordination.registry_entry.activity().set_progress(Some(Progress::Copy(progress)));
}

/// A COPY FROM in progress.
pub struct CopyInState {
    input: CopyInput,
    writer: Box<RowWriter>,
    defaults: Vec<Value>,
    /// The columns whose defaults are evaluated for each row.
    per_row: Vec<usize>,
    /// Whether a default, a check or a trigger may run a VOLATILE routine, which must see the earlier rows.
    has_effects: bool,
    triggers: Option<Box<Triggers>>,
    /// Replaces `writer` and `triggers` if the table is partitioned.
    partitions: Option<Box<PartitionWriter>>,
    progress: CopyProgress,
    since_yield: usize,
}

impl CopyInState {
    /// Starts a COPY FROM.
    ///
    /// # Errors
    /// The errors of evaluating defaults.
    pub fn new(plan: &CopyInPlan, run: &Run) -> Result<CopyInState, Error> {
        let once = |default: &Expr| {
            if default.is_volatile() || default.must_await() {
                Ok(Value::Null)
            } else {
                default.eval(&run.scope(), &[])
            }
        };
        let is_per_row = |column: &usize| {
            (plan.defaults[*column].is_volatile() || plan.defaults[*column].must_await())
                && !plan.columns.contains(column)
        };
        // With a savepoint, the statement itself must find duplicate keys: ROLLBACK TO cannot recover from an error at
        // commit. Below SERIALIZABLE, it must also wait for other writers of a key, which only the lookup does.
        let is_checked =
            run.context.nesting.has_client_savepoint || run.context.settings.isolation() != Isolation::Serializable;
        let check = if is_checked { KeyCheck::Statement } else { KeyCheck::Storage };
        let partitions = PartitionWriter::of(&plan.target, &[TriggerEvent::Insert], check, run)?;
        let triggers =
            Triggers::of(&plan.target, &[TriggerEvent::Insert], &run.context).filter(|_| partitions.is_none());
        // A duplicate key must be reported before AFTER triggers fire.
        let check = if triggers.is_some() { KeyCheck::Statement } else { check };
        let has_effects = plan.target.has_effects()
            || plan.defaults.iter().any(Expr::has_effects)
            || plan.filter.as_ref().is_some_and(Expr::has_effects)
            || triggers.as_ref().is_some_and(|triggers| triggers.may_run_between_rows());
        let mut writer = Box::new(RowWriter::new(plan.target.clone(), check));
        if !has_effects && triggers.as_ref().is_some_and(|triggers| triggers.need_changed_rows()) {
            writer.check_all_keys();
        }
        let progress = CopyProgress { table: plan.target.table.id, is_load: true, ..CopyProgress::default() };
        report(progress, run);
        Ok(CopyInState {
            input: CopyInput::new(plan, &run.context.format),
            writer,
            defaults: plan.defaults.iter().map(once).collect::<Result<_, _>>()?,
            per_row: (0..plan.defaults.len()).filter(is_per_row).collect(),
            has_effects,
            triggers,
            partitions,
            progress,
            since_yield: 0,
        })
    }

    /// Consumes a chunk of the data, of any length.
    ///
    /// # Errors
    /// 22P04 and others, with the line as their context.
    pub async fn data(
        &mut self,
        plan: &CopyInPlan,
        run: &Run,
        transaction: &mut dyn Transaction,
        data: &[u8],
    ) -> Result<(), Error> {
        // A cancel request or a timeout may have come while the session waited for this chunk.
        check_interrupt()?;
        self.begin(run, transaction).await?;
        self.input.push(data);
        self.progress.bytes += data.len() as u64;
        while let Some(mut row) = self.row(plan, run, false)? {
            self.write(&mut row, plan, run, transaction).await.map_err(|error| self.in_context(plan, error))?;
            self.since_yield += 1;
            if self.since_yield >= crate::exec::rows::BATCH_ROWS {
                self.since_yield = 0;
                report(self.progress, run);
                crate::cancel::yield_now().await;
            }
        }
        report(self.progress, run);
        Ok(())
    }

    /// Ends the data, and returns the number of rows.
    ///
    /// # Errors
    /// As [`CopyInState::data`].
    pub async fn finish(
        mut self,
        plan: &CopyInPlan,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<u64, Error> {
        check_interrupt()?;
        self.begin(run, transaction).await?;
        if let Some(mut row) = self.row(plan, run, true)? {
            self.write(&mut row, plan, run, transaction).await.map_err(|error| self.in_context(plan, error))?;
        }
        let (changed, mut end) = (self.writer.finish_part(&run.context, transaction).await?, StatementEnd::default());
        end.add_part(changed, self.triggers.take(), run, transaction).await?;
        if let Some(partitions) = self.partitions {
            Box::pin(partitions.finish(&mut end, run, transaction)).await?;
        }
        end.finish(run, transaction).await?;
        self.input.report_skipped(plan, &run.context);
        Ok(self.progress.rows)
    }

    /// Fires the BEFORE STATEMENT triggers on the first call.
    async fn begin(&mut self, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
        if let Some(partitions) = &mut self.partitions {
            return Box::pin(partitions.begin(run, transaction)).await;
        }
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
        for column in self.per_row.iter().chain(&self.input.defaulted) {
            let default = &plan.defaults[*column..=*column];
            row[*column] = Box::pin(evaluate::values(default, &[], run, transaction)).await?.swap_remove(0);
        }
        if let Some(filter) = &plan.filter
            && !Box::pin(evaluate::values(std::slice::from_ref(filter), row, run, transaction)).await?[0].is_true()?
        {
            self.progress.excluded_rows += 1;
            return Ok(());
        }
        if let Some(partitions) = &mut self.partitions {
            let is_written = Box::pin(partitions.copy_row(std::mem::take(row), self.has_effects, run, transaction));
            self.progress.rows += u64::from(is_written.await?);
            return Ok(());
        }
        if let Some(triggers) = &self.triggers
            && !Box::pin(triggers.before_row(None, Some(&mut *row), run, transaction)).await?
        {
            // As in PostgreSQL, a row copied into a view is counted even if the trigger returns NULL.
            self.progress.rows += u64::from(triggers.are_instead_of());
            return Ok(());
        }
        if plan.target.table.has_storage() {
            self.writer.change(None, Some(&mut row[..]), &run.context, transaction).await?;
        } else {
            Box::pin(self.writer.complete(None, row, &run.context, transaction)).await?;
        }
        if self.has_effects {
            Box::pin(self.writer.write_buffered(transaction)).await?;
        }
        if let Some(triggers) = &mut self.triggers {
            Box::pin(triggers.after_row(None, Some(&row[..]), run, transaction)).await?;
        }
        self.progress.rows += 1;
        Ok(())
    }

    /// Decodes the next line into a row with all columns of the table.
    fn row(&mut self, plan: &CopyInPlan, run: &Run, last: bool) -> Result<Option<Vec<Value>>, Error> {
        self.input.next_row(plan, &self.defaults, &run.context, last)
    }

    fn in_context(&self, plan: &CopyInPlan, error: Error) -> Error {
        error.with_context(self.input.context(plan))
    }
}

/// A batch of COPY TO output lines.
#[derive(Default)]
pub struct CopyLines {
    data: BytesMut,
    /// The end offset of each line in `data`.
    ends: Vec<usize>,
}

impl CopyLines {
    /// Yields the contents of each CopyData message: a row, the header line, or the binary trailer. The binary header
    /// is prepended to the first message, as drivers expect.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.data[start..*end])
    }

    /// Ends a line of text and converts it to `charset`.
    fn end_line(&mut self, charset: Charset) -> Result<(), Error> {
        charset.encode_tail(self.ends.last().copied().unwrap_or(0), &mut self.data)?;
        self.ends.push(self.data.len());
        Ok(())
    }

    fn put_binary_row(&mut self, row: &[Value], columns: &[Column], charset: Charset) -> Result<(), Error> {
        let out = &mut self.data;
        out.put_u16(columns.len() as u16);
        for (value, column) in row.iter().zip(columns) {
            out.put_i32(-1);
            if !value.is_null() {
                value.admit_copy()?;
                let start = out.len();
                encode_binary(value, &column.ty, out)?;
                charset.encode_binary_tail(&column.ty, start, out)?;
                let length = (out.len() - start) as u32;
                out[start - 4..start].copy_from_slice(&length.to_be_bytes());
            }
        }
        self.ends.push(out.len());
        Ok(())
    }
}

/// A COPY TO in progress.
pub struct CopyOutState {
    stream: SelectStream,
    header_due: bool,
    /// FORCE_QUOTE for each column.
    quoted: Vec<bool>,
    is_finished: bool,
    progress: CopyProgress,
}

impl CopyOutState {
    /// Starts a COPY TO. `table` is the id of the table that it names instead of a query.
    ///
    /// # Errors
    /// As [`SelectStream::new`].
    pub fn new(plan: &SelectPlan, options: &CopyOptions, table: Option<u32>, run: &Run) -> Result<CopyOutState, Error> {
        let is_quoted = |column: &Column| options.force_quote_all || options.force_quote.contains(&column.name);
        let progress = CopyProgress { table: table.unwrap_or(0), ..CopyProgress::default() };
        report(progress, run);
        Ok(CopyOutState {
            stream: SelectStream::new(plan, run)?,
            header_due: options.header || options.binary,
            quoted: plan.columns.iter().map(is_quoted).collect(),
            is_finished: false,
            progress,
        })
    }

    /// The number of rows returned so far.
    pub fn rows(&self) -> u64 {
        self.progress.rows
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
        if self.is_finished {
            return Ok(None);
        }
        let (mut lines, charset) = (CopyLines::default(), options.charset(&run.context.format));
        let rows = loop {
            match self.stream.next(plan, run, transaction).await? {
                Some(rows) if rows.is_empty() => {}
                rows => break rows,
            }
        };
        if std::mem::take(&mut self.header_due) {
            if options.binary {
                lines.data.put_slice(copy_binary::HEADER);
            } else {
                let names = plan.columns.iter().map(|column| Some(column.name.as_str()));
                write_record(names, &[], options, &mut lines.data);
                lines.end_line(charset)?;
            }
        }
        self.progress.rows += rows.as_ref().map_or(0, |rows| rows.len() as u64);
        self.is_finished = rows.is_none();
        match rows {
            Some(rows) if options.binary => {
                rows.iter().try_for_each(|row| lines.put_binary_row(row, &plan.columns, charset))?;
            }
            Some(rows) => self.put_text_rows(&rows, &plan.columns, options, &run.context, &mut lines)?,
            None if options.binary => {
                lines.data.put_slice(copy_binary::TRAILER);
                lines.ends.push(lines.data.len());
            }
            None => {}
        }
        self.progress.bytes += lines.data.len() as u64;
        report(self.progress, run);
        Ok((!lines.ends.is_empty()).then_some(lines))
    }

    fn put_text_rows(
        &self,
        rows: &[Row],
        columns: &[Column],
        options: &CopyOptions,
        context: &StatementContext,
        lines: &mut CopyLines,
    ) -> Result<(), Error> {
        let (settings, mut text) = (&context.format, BytesMut::new());
        let mut ends: Vec<Option<(usize, usize)>> = Vec::with_capacity(columns.len());
        for row in rows {
            text.clear();
            ends.clear();
            for (value, column) in row.iter().zip(columns) {
                value.admit_copy()?;
                value.admit_text()?;
                let start = text.len();
                if column.ty.is_named_by_catalog() {
                    encode_text(&with_object_names(context, value, &column.ty), &column.ty, settings, &mut text);
                } else {
                    encode_text(value, &column.ty, settings, &mut text);
                }
                ends.push((!value.is_null()).then_some((start, text.len())));
            }
            let whole = std::str::from_utf8(&text).map_err(|_| Error::internal("text output is not UTF-8"))?;
            let fields = ends.iter().map(|field| field.map(|(start, end)| &whole[start..end]));
            write_record(fields, &self.quoted, options, &mut lines.data);
            lines.end_line(options.charset(settings))?;
        }
        Ok(())
    }
}
