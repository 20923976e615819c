//! The table of a workload, and the schema that most use: values under keys, which every access path can reach.
//!
//! A row has its key four times: as the primary key `k`, under a local index (`l`), under a global one (`g`), and under
//! none (`n`).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use tokio::sync::oneshot;

use crate::check::Model;
use crate::client::{Client, Failure, Rows};

const RENDEZVOUS_TIMEOUT: Duration = Duration::from_millis(300);

/// Shown as its name.
pub(super) struct Table {
    name: String,
    pub(super) has_indexes: bool,
    /// Workloads rely on no more than it promises.
    pub(super) model: Model,
    /// The clients that wait in [`Table::rendezvous`], by meeting point.
    waiting: RefCell<BTreeMap<i64, oneshot::Sender<()>>>,
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// The lowest and the highest key.
fn bounds(keys: &[i64]) -> (i64, i64) {
    keys.iter().fold((i64::MAX, i64::MIN), |(low, high), key| (low.min(*key), high.max(*key)))
}

impl Table {
    pub(super) fn new(workload: &str, has_indexes: bool, model: Model) -> Table {
        Table {
            name: format!("torture_{}", workload.replace('-', "_")),
            has_indexes,
            model,
            waiting: RefCell::default(),
        }
    }

    /// Waits briefly for another client to reach the same meeting point, so that both continue at the same moment.
    pub(super) async fn rendezvous(&self, place: i64, client: &mut Client) {
        if self.waiting.borrow_mut().remove(&place).is_none() {
            let ((call, called), began) = (oneshot::channel(), Instant::now());
            self.waiting.borrow_mut().insert(place, call);
            drop(tokio::time::timeout(RENDEZVOUS_TIMEOUT, called).await);
            client.paused += began.elapsed();
        }
    }

    /// The statements that create the table, with values of this type in the column `v`.
    pub(super) fn create(&self, value: &str) -> Vec<String> {
        let mut statements =
            vec![format!("CREATE TABLE {self} (k integer PRIMARY KEY, l integer, g integer, n integer, v {value})")];
        if self.has_indexes {
            statements.extend([
                format!("CREATE INDEX ON {self} (l) INCLUDE (v)"),
                format!("CREATE UNIQUE INDEX ON {self} (g)"),
            ]);
        }
        statements
    }

    /// The statement that adds a row.
    pub(super) fn insert(&self, key: i64, value: impl fmt::Display) -> String {
        format!("INSERT INTO {self} (k, l, g, n, v) VALUES ({key}, {key}, {key}, {key}, '{value}')")
    }

    /// One of the columns by which a key is found quickly.
    pub(super) fn column(&self, client: &mut Client) -> &'static str {
        if self.has_indexes { ["k", "k", "l", "g"][client.rng.random_range(0..4)] } else { "k" }
    }

    /// The values of some keys, one at least, read in one statement. A key without a row has none.
    pub(super) async fn read(&self, keys: &[i64], client: &mut Client) -> Result<Vec<Vec<i64>>, Failure> {
        let query = self.query(keys, client);
        Table::values(keys, client.rows(query).await?)
    }

    /// A query for the rows of some keys, by a random access path.
    pub(super) fn query(&self, keys: &[i64], client: &mut Client) -> String {
        let list = keys.iter().map(i64::to_string).collect::<Vec<_>>().join(", ");
        let (low, high) = bounds(keys);
        let by = self.column(client);
        match client.rng.random_range(0..50) {
            // Rarely, since the table grows.
            0 => format!("SELECT n, v FROM {self} WHERE n IN ({list})"),
            1 | 2 if self.has_indexes => {
                format!("SELECT b.k, b.v FROM {self} a JOIN {self} b ON b.k = a.n WHERE a.{by} IN ({list})")
            }
            3..8 => format!("SELECT k, v FROM {self} WHERE {by} >= {low} AND {by} <= {high} ORDER BY {by} DESC"),
            8..13 => format!("SELECT {by}, v FROM {self} WHERE {by} >= {low} AND {by} <= {high}"),
            13..25 => format!("SELECT n, v FROM {self} WHERE {by} IN ({list})"),
            _ => format!("SELECT {by}, v FROM {self} WHERE {by} IN ({list})"),
        }
    }

    /// The values of each key in the result of [`Table::query`].
    pub(super) fn values(keys: &[i64], rows: Rows) -> Result<Vec<Vec<i64>>, Failure> {
        let ((low, high), mut found) = (bounds(keys), BTreeMap::new());
        for row in rows {
            if row.len() < 2 || !(low..=high).contains(&row[0]) || found.insert(row[0], row[1..].to_vec()).is_some() {
                return Err(Failure::impossible_result(format!("the row {row:?} came twice, in part, or unasked")));
            }
        }
        Ok(keys.iter().map(|key| found.get(key).cloned().unwrap_or_default()).collect())
    }

    /// The statement that sets a key to the expression `new`, or adds its row with `first`. It needs indexes.
    pub(super) fn upsert(&self, key: i64, first: i64, new: &str) -> String {
        format!("{} ON CONFLICT (k) DO UPDATE SET v = {new}", self.insert(key, first))
    }

    /// Sets a key to the expression `new`, or inserts its row with `first`. On its own it needs no transaction block,
    /// since only one statement has an effect.
    pub(super) async fn write(&self, key: i64, first: i64, new: &str, client: &mut Client) -> Result<(), Failure> {
        let (insert, by) = (self.insert(key, first), self.column(client));
        if self.has_indexes && client.rng.random() {
            return client.execute(self.upsert(key, first, new)).await;
        }
        let changed = client.rows(format!("UPDATE {self} SET v = {new} WHERE {by} = {key} RETURNING k")).await?;
        if changed.is_empty() { client.execute(insert).await } else { Ok(()) }
    }
}
