//! Copies one table in COPY's text format, and reads it back to compare. At most two batches are in memory.
//!
//! Invariant: a table counts as copied only if all its rows in the target have the digest of one whole pass over the
//! source's snapshot. That includes rows which an earlier run left there.

mod difference;

use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_128;

use crate::error::Error;
use crate::retry::{Backoff, OUTCOME_UNKNOWN};
use crate::session::Session;
use crate::source::Table;
use crate::staging::Progress;
use crate::terminal::{pluralize, print_line};

/// Each batch is a transaction, so only one is retried after a conflict or failover.
const BATCH_BYTES: usize = 4 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const BUCKETS: usize = 256;
/// The part of a value that a message quotes.
const SHOWN_BYTES: usize = 80;

/// Row counts and checksums that ignore the order of rows. They are sums, because XOR would cancel equal rows. Rows
/// are divided into buckets by their hash, which narrows the search for a difference.
#[derive(Debug, PartialEq, Eq)]
struct Digest(Vec<(u64, u128)>);

impl Default for Digest {
    fn default() -> Digest {
        Digest(vec![(0, 0); BUCKETS])
    }
}

impl Digest {
    fn bucket(hash: u128) -> usize {
        hash.to_le_bytes()[0].into()
    }

    fn add(&mut self, row: &[u8]) {
        let hash = xxh3_128(row);
        let (rows, checksum) = &mut self.0[Digest::bucket(hash)];
        (*rows, *checksum) = (*rows + 1, checksum.wrapping_add(hash));
    }

    fn rows(&self) -> u64 {
        self.0.iter().map(|(rows, _)| rows).sum()
    }

    fn checksum(&self) -> u128 {
        self.0.iter().fold(0, |sum, (_, checksum)| sum.wrapping_add(*checksum))
    }

    /// A bucket that is certain to hold a row which `other` lacks.
    fn bucket_with_row_missing_in(&self, other: &Digest) -> Option<usize> {
        self.0.iter().zip(&other.0).position(|(own, other)| own != other && own.0 >= other.0)
    }
}

pub(crate) enum Outcome {
    Equal {
        rows: u64,
    },
    /// The rows of an earlier run differ from the source's, and cannot be replaced.
    SourceChanged,
}

fn fields(row: &[u8]) -> impl Iterator<Item = &[u8]> {
    row.strip_suffix(b"\n").unwrap_or(row).split(|byte| *byte == b'\t')
}

pub(crate) fn shortened(value: &[u8]) -> String {
    let shown = String::from_utf8_lossy(&value[..value.len().min(SHOWN_BYTES)]);
    format!("{}{}", shown.trim_matches(char::REPLACEMENT_CHARACTER), if value.len() > SHOWN_BYTES { "…" } else { "" })
}

/// The primary key of a row, as in `(shop, id)=(1, 5)`.
pub(crate) fn key_of(table: &Table, row: &[u8]) -> Option<String> {
    let key = table.compared_columns().zip(fields(row)).filter(|(column, _)| table.key.contains(column));
    let (columns, values): (Vec<_>, Vec<_>) = key.map(|(column, value)| (column.as_str(), shortened(value))).unzip();
    (!columns.is_empty()).then(|| format!("({})=({})", columns.join(", "), values.join(", ")))
}

/// The row of `batch` that a COPY refused. The server only knows its line.
pub(crate) fn refused_row<'a>(error: &Error, batch: &'a [u8]) -> Option<&'a [u8]> {
    let Error::Statement { report, .. } = error else { return None };
    let (_, rest) = report.field(b'W')?.lines().find(|line| line.starts_with("COPY "))?.split_once(", line ")?;
    let line = rest.split([',', ':']).next()?.parse::<usize>().ok()?;
    batch.split(|byte| *byte == b'\n').nth(line.checked_sub(1)?)
}

/// Adds the key of the row that a COPY refused.
fn with_refused_row(error: Error, table: &Table, batch: &[u8]) -> Error {
    match refused_row(&error, batch).and_then(|row| key_of(table, row)) {
        Some(key) => error.for_object(&format!("row {key}")),
        None => error,
    }
}

/// A row without its line end and its last `count` fields. Tabs inside values are escaped.
pub(crate) fn without_last_fields(row: &[u8], count: usize) -> &[u8] {
    let row = row.strip_suffix(b"\n").unwrap_or(row);
    row.rsplitn(count + 1, |byte| *byte == b'\t').nth(count).unwrap_or_default()
}

/// Reads the next batch, and returns it with whether more rows may follow.
async fn read_batch(source: &mut Session, table: &Table, digest: &mut Digest) -> Result<(Vec<u8>, bool), Error> {
    let mut batch = Vec::new();
    while batch.len() < BATCH_BYTES {
        let Some(row) = source.next_copy_row().await? else { return Ok((batch, false)) };
        digest.add(&row);
        batch.extend_from_slice(without_last_fields(&row, table.generated_columns.len()));
        batch.push(b'\n');
    }
    Ok((batch, true))
}

/// Writes a batch, after which the table has `total` rows.
async fn write_batch(target: &mut Session, table: &Table, batch: &[u8], total: u64) -> Result<(), Error> {
    let (name, mut backoff) = (&table.name, Backoff::new());
    let write = async |target: &mut Session| target.execute(&table.copy_in(), Some(batch)).await;
    while let Err(error) = target.with_default_search_path(&write).await {
        let may_be_written = error.code() == Some(OUTCOME_UNKNOWN);
        backoff.pause(error).await.map_err(|error| with_refused_row(error, table, batch))?;
        // If the batch commits even later, it is there twice, which the primary key or the checksum detects.
        if may_be_written
            && target.value_with_retries(&format!("SELECT count(*) FROM ONLY {name}")).await? == total.to_string()
        {
            break;
        }
    }
    Ok(())
}

/// Prints the progress of a table now and then.
struct Reporter<'a> {
    label: &'a str,
    estimated_rows: i64,
    reported: Instant,
}

impl Reporter<'_> {
    fn report(&mut self, done: u64, action: &str) {
        if self.reported.elapsed() >= PROGRESS_INTERVAL {
            let rows = match u64::try_from(self.estimated_rows) {
                Ok(total @ 1..) => format!("{done} of about {}", pluralize(total, "row")),
                _ => pluralize(done, "row"),
            };
            print_line(&format!("{}: {rows} {action}", self.label));
            self.reported = Instant::now();
        }
    }
}

/// The digest of up to `limit` further rows of a `COPY … TO STDOUT`, and whether more may follow.
async fn read_digest(session: &mut Session, limit: u64, reporter: &mut Reporter<'_>) -> Result<(Digest, bool), Error> {
    let mut digest = Digest::default();
    for done in 0..limit {
        let Some(row) = session.next_copy_row().await? else { return Ok((digest, false)) };
        digest.add(&row);
        reporter.report(done, "verified");
    }
    Ok((digest, true))
}

async fn read_back(target: &mut Session, table: &Table, reporter: &mut Reporter<'_>) -> Result<Digest, Error> {
    let mut backoff = Backoff::new();
    loop {
        target.send(&table.copy_out("")).await?;
        match read_digest(target, u64::MAX, reporter).await {
            Ok((found, _)) => return Ok(found),
            Err(error) => backoff.pause(error).await?,
        }
    }
}

/// Copies the remaining rows of the source's `COPY`, and adds them to `digest`.
async fn copy_rest(
    table: &Table,
    source: &mut Session,
    target: &mut Session,
    digest: &mut Digest,
    reporter: &mut Reporter<'_>,
) -> Result<(), Error> {
    let (mut batch, mut has_more) = read_batch(source, table, digest).await?;
    while has_more {
        let copied = digest.rows();
        let write = write_batch(target, table, &batch, copied);
        let (next, ()) = tokio::try_join!(read_batch(source, table, digest), write)?;
        (batch, has_more) = next;
        reporter.report(copied, "copied");
    }
    if !batch.is_empty() {
        write_batch(target, table, &batch, digest.rows()).await?;
    }
    Ok(())
}

/// Makes the table equal to the source's. The target computes generated columns itself, and they are compared too.
///
/// Batches commit in order, so an earlier run has left the first rows of the table. If the source still starts with
/// exactly these rows, the copy continues behind them.
pub(crate) async fn copy_and_verify(
    table: &Table,
    source: &mut Session,
    target: &mut Session,
    label: &str,
    resumed: Option<Progress>,
) -> Result<Outcome, Error> {
    let reporter = &mut Reporter { label, estimated_rows: table.estimated_rows, reported: Instant::now() };
    let is_finishing = resumed == Some(Progress::Finishing);
    let mut found = match resumed {
        None => Digest::default(),
        Some(_) => match read_back(target, table, reporter).await {
            // A policy can hide the rows from their owner.
            Err(error) if is_finishing && error.code() == Some("42501") => return Ok(Outcome::SourceChanged),
            found => found?,
        },
    };
    source.send(&table.copy_out("")).await?;
    let limit = if is_finishing { u64::MAX } else { found.rows() };
    let (mut expected, has_more) = read_digest(source, limit, reporter).await?;
    if expected != found {
        if has_more {
            read_digest(source, u64::MAX, reporter).await?;
        }
        print_line(&format!("{label}: the rows of the earlier run differ from the source"));
        if is_finishing {
            return Ok(Outcome::SourceChanged);
        }
        target.run_ddl(&format!("TRUNCATE ONLY {}", table.name), false).await?;
        return Box::pin(copy_and_verify(table, source, target, label, None)).await;
    }
    let kept = found.rows();
    if has_more {
        copy_rest(table, source, target, &mut expected, reporter).await?;
    }
    if resumed.is_none() || expected.rows() > kept {
        found = read_back(target, table, reporter).await?;
    }
    if found != expected {
        let difference = difference::explain(table, (source, &expected), (target, &found)).await?;
        return Err(Error::Invalid(format!("the copy differs: {difference}")));
    }
    let kept = if kept > 0 { format!(" ({kept} from the earlier run)") } else { String::new() };
    print_line(&format!(
        "{label}: {}{kept}, checksum {:016x} matches",
        pluralize(found.rows(), "row"),
        found.checksum() >> 64
    ));
    Ok(Outcome::Equal { rows: found.rows() })
}

/// The digests of a table in the source and in the target.
async fn read_digests(table: &Table, source: &mut Session, target: &mut Session) -> Result<(Digest, Digest), Error> {
    let reporter = || Reporter { label: &table.name, estimated_rows: table.estimated_rows, reported: Instant::now() };
    let (mut of_source, mut of_target) = (reporter(), reporter());
    source.send(&table.copy_out("")).await?;
    let ((expected, _), found) =
        tokio::try_join!(read_digest(source, u64::MAX, &mut of_source), read_back(target, table, &mut of_target))?;
    Ok((expected, found))
}

pub(crate) async fn are_equal(table: &Table, source: &mut Session, target: &mut Session) -> Result<bool, Error> {
    read_digests(table, source, target).await.map(|(expected, found)| expected == found)
}

/// Compares a table on both servers, and returns the number of its rows.
pub(crate) async fn verify(table: &Table, source: &mut Session, target: &mut Session) -> Result<u64, Error> {
    let (expected, found) = read_digests(table, source, target).await?;
    if found != expected {
        let difference = difference::explain(table, (source, &expected), (target, &found)).await?;
        return Err(Error::TableDiffers {
            table: table.name.clone(),
            cause: format!("the copy differs: {difference}"),
        });
    }
    Ok(found.rows())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_row_is_singular() {
        assert_eq!([0, 1, 2].map(|rows| pluralize(rows, "row")), ["0 rows", "1 row", "2 rows"]);
    }

    #[test]
    fn a_digest_ignores_order_but_not_duplicates() {
        let digest = |rows: &str| {
            let mut digest = Digest::default();
            rows.split(' ').for_each(|row| digest.add(row.as_bytes()));
            digest
        };
        assert_eq!(digest("a b b"), digest("b a b"));
        assert_ne!(digest("a b b"), digest("a c c"));
    }

    #[test]
    fn generated_fields_are_cut_off() {
        let cut = [0, 1, 2, 3].map(|count| without_last_fields(b"a\\tb\t\tc\n", count));
        assert_eq!(cut, [&b"a\\tb\t\tc"[..], b"a\\tb\t", b"a\\tb", b""]);
    }
}
