//! Copies one table in COPY's text format, and reads it back to compare. At most two batches are in memory.

use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_128;

use crate::retry::{Backoff, OUTCOME_UNKNOWN};
use crate::session::Session;
use crate::source::Table;
use crate::{Error, counted, say};

/// Each batch is a transaction, so a conflict or failover repeats only one.
const BATCH_BYTES: usize = 4 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A row count, and a checksum that ignores the order of rows. It is a sum, because XOR would cancel equal rows.
#[derive(Debug, Default, PartialEq, Eq)]
struct Digest {
    rows: u64,
    checksum: u128,
}

impl Digest {
    fn add(&mut self, row: &[u8]) {
        self.rows += 1;
        self.checksum = self.checksum.wrapping_add(xxh3_128(row));
    }
}

/// A row without its line end and its last `count` fields. Tabs inside values are escaped.
fn without_last_fields(row: &[u8], count: usize) -> &[u8] {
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
    let columns = if table.columns.is_empty() { String::new() } else { format!("({})", table.columns.join(", ")) };
    let (name, mut backoff) = (&table.name, Backoff::default());
    while let Err(error) = target.execute(&format!("COPY {name} {columns} FROM STDIN"), Some(batch)).await {
        let may_be_written = error.code() == Some(OUTCOME_UNKNOWN);
        backoff.pause(error).await?;
        // If the batch commits even later, it is there twice, which the primary key or the checksum detects.
        if may_be_written
            && target.value_with_retries(&format!("SELECT count(*) FROM ONLY {name}")).await? == total.to_string()
        {
            break;
        }
    }
    Ok(())
}

async fn read_back(target: &mut Session, copy_out: &str, mut report: impl FnMut(u64)) -> Result<Digest, Error> {
    let mut found = Digest::default();
    target.send(copy_out).await?;
    while let Some(row) = target.next_copy_row().await? {
        found.add(&row);
        report(found.rows);
    }
    Ok(found)
}

/// Returns the number of rows. The target computes generated columns itself, and they are part of the comparison.
pub(crate) async fn copy_and_verify(
    table: &Table,
    source: &mut Session,
    target: &mut Session,
    label: &str,
) -> Result<u64, Error> {
    let (name, all_columns) = (&table.name, [&table.columns[..], &table.generated_columns].concat().join(", "));
    let copy_out = format!("COPY (SELECT {all_columns} FROM ONLY {name}) TO STDOUT");
    let mut reported = Instant::now();
    let mut report = |done: u64, action: &str, total: i64| {
        if reported.elapsed() >= PROGRESS_INTERVAL {
            let rows = match u64::try_from(total) {
                Ok(total @ 1..) => format!("{done} of about {}", counted(total, "row")),
                _ => counted(done, "row"),
            };
            say(&format!("{label}: {rows} {action}"));
            reported = Instant::now();
        }
    };

    let mut expected = Digest::default();
    source.send(&copy_out).await?;
    let (mut batch, mut has_more) = read_batch(source, table, &mut expected).await?;
    while has_more {
        let copied = expected.rows;
        let write = write_batch(target, table, &batch, copied);
        let (next, ()) = tokio::try_join!(read_batch(source, table, &mut expected), write)?;
        (batch, has_more) = next;
        report(copied, "copied", table.estimated_rows);
    }
    if !batch.is_empty() {
        write_batch(target, table, &batch, expected.rows).await?;
    }

    let mut backoff = Backoff::default();
    let found = loop {
        match read_back(target, &copy_out, |rows| report(rows, "verified", table.estimated_rows)).await {
            Ok(found) => break found,
            Err(error) => backoff.pause(error).await?,
        }
    };
    if found != expected {
        return Err(Error::Invalid(format!(
            "the copy differs: the source has {} with checksum {:032x}, the target {} with {:032x}; compare the \
             text of its values, especially of generated columns, on both servers",
            counted(expected.rows, "row"),
            expected.checksum,
            found.rows,
            found.checksum
        )));
    }
    say(&format!("{label}: {}, checksum {:016x} matches", counted(found.rows, "row"), found.checksum >> 64));
    Ok(found.rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_row_is_singular() {
        assert_eq!([0, 1, 2].map(|rows| counted(rows, "row")), ["0 rows", "1 row", "2 rows"]);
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
