//! Clients race to book and cancel rooms under an EXCLUDE constraint. No two bookings of a room may overlap.

use std::collections::HashSet;

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Table, Workload};
use crate::check::{Anomalies, Model};
use crate::client::{Client, Failure};
use crate::history::{Operation, Outcome, acknowledged};

/// Operations from one room to the next.
const ROUND: i64 = 10;

/// A booking's room, first hour, end and id. Bookings sort by room and time.
type Row = [i64; 4];

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub(super) enum Action {
    Book(Row),
    Cancel(i64),
    /// The bookings of one room, or at the end of the run those of all.
    Read(Option<i64>, Vec<Row>),
}

#[derive(Default)]
pub(super) struct Booking {
    operations: i64,
}

impl Workload for Booking {
    const NAME: &str = "booking";
    const NEEDS_INDEXES: bool = true;
    const IS_OPTIONAL: bool = true;
    type Action = Action;

    fn create(table: &Table) -> Vec<String> {
        let exclusion = "EXCLUDE USING gist (room WITH =, during WITH &&)";
        vec![
            "CREATE EXTENSION IF NOT EXISTS btree_gist".to_owned(),
            format!("CREATE TABLE {table} (id bigint PRIMARY KEY, room bigint, during int8range, {exclusion})"),
        ]
    }

    fn next(&mut self, rng: &mut StdRng) -> Action {
        let (id, room, from) = (self.operations, self.operations / ROUND, rng.random_range(0..8));
        self.operations += 1;
        match rng.random_range(0..8) {
            0 => Action::Cancel(id - rng.random_range(1..ROUND)),
            1 => Action::Read(Some(room - 1), Vec::new()),
            _ => Action::Book([room, from, from + rng.random_range(1..4), id]),
        }
    }

    fn has_written(action: &Action) -> bool {
        matches!(action, Action::Book(_))
    }

    fn final_reads(&self) -> Vec<Action> {
        vec![Action::Read(None, Vec::new())]
    }

    async fn perform(action: &mut Action, table: &Table, client: &mut Client) -> Result<(), Failure> {
        let sql = match action {
            Action::Book([room, from, to, id]) => format!("INSERT INTO {table} VALUES ({id}, {room}, '[{from},{to})')"),
            Action::Cancel(id) => format!("DELETE FROM {table} WHERE id = {id}"),
            Action::Read(room, rows) => {
                let filter = room.map(|room| format!(" WHERE room = {room}")).unwrap_or_default();
                let query = format!("SELECT room, lower(during), upper(during), id FROM {table}{filter}");
                *rows = client.numbers(query).await?.as_chunks().0.to_vec();
                return Ok(());
            }
        };
        if client.rng.random() {
            return client.execute(sql).await;
        }
        client.begin(false).await?;
        client.execute(sql).await?;
        // The other writers of the room wait meanwhile. Frequent pauses would queue up, and keep DDL out for long.
        if client.rng.random_ratio(1, 4) {
            client.maybe_pause().await;
        }
        Ok(())
    }

    fn check(history: &[Operation<Action>], _: Model, found: &mut Anomalies) {
        let (mut possible, mut cancelled) = (HashSet::new(), HashSet::new());
        for operation in history.iter().filter(|operation| operation.outcome != Outcome::Refused) {
            match operation.what {
                Action::Book(row) => possible.extend([row]),
                Action::Cancel(id) => cancelled.extend([id]),
                Action::Read(..) => {}
            }
        }
        for (read, action) in acknowledged(history) {
            let Action::Read(room, rows) = action else { continue };
            let mut rows = rows.clone();
            rows.sort_unstable();
            for ([room, _, end, first], [next_room, from, _, second]) in rows.iter().zip(rows.iter().skip(1)) {
                if room == next_room && from < end {
                    found.record(
                        "double-booking",
                        format!("Bookings {first} and {second} of room {room} overlap."),
                        [read],
                    );
                }
            }
            if let Some([.., id]) = rows.iter().find(|row| !possible.contains(*row)) {
                found.record("G1a", format!("Booking {id} is there, though it cannot have succeeded."), [read]);
            }
            for (at, booked) in acknowledged(history).take_while(|_| room.is_none()) {
                if let Action::Book(row @ [.., id]) = booked
                    && !cancelled.contains(id)
                    && rows.binary_search(row).is_err()
                {
                    found.record("lost", format!("Booking {id} is not there in the end."), [at, read]);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Outcome::{Ok, Refused, Unknown};
    use crate::workload::anomalies;

    #[test]
    fn double_lost_and_refused_bookings_are_found() {
        let first = [7, 0, 2, 1];
        let judge = |second: Row, outcome, rows: &[Row]| {
            let read = Action::Read(None, rows.into());
            anomalies::<Booking>(&[(Action::Book(first), Ok), (Action::Book(second), outcome), (read, Ok)])
        };
        let (adjacent, elsewhere, overlapping) = ([7, 2, 3, 2], [8, 1, 3, 2], [7, 1, 3, 2]);
        assert_eq!([adjacent, elsewhere].map(|second| judge(second, Ok, &[second, first])), [""; 2]);
        assert_eq!(judge(overlapping, Unknown, &[overlapping, first]), "double-booking");
        assert_eq!(judge(adjacent, Refused, &[first, adjacent]), "G1a");
        assert_eq!(judge(adjacent, Ok, &[first]), "lost");
    }
}
