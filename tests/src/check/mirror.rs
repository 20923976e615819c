//! A copy of the [bank's](super::bank) tables that is kept from a slot's snapshot and stream alone.
//!
//! The mirror checks that no change is missing or repeated, that the total holds after each transaction, and that a
//! message which is sent again has the same position and content.

use std::collections::{BTreeMap, HashMap};

use anyhow::ensure;
use bytes::Bytes;
use quorate_replication::Lsn;
use quorate_replication::pgoutput::{Cell, Change, Message};
use quorate_replication::stream::Downstream;

use crate::grid::SETTLE;
use crate::replication::ReplicationClient;
use crate::sql::{Gateways, Session};
use crate::wait::eventually;

/// The name of its slot and publication.
pub const NAME: &str = "mirror";
const TABLES: [&str; 2] = ["account", "transfer"];
/// The time between acknowledgements is long enough for a new connection to repeat some transactions.
const ACKNOWLEDGE_EVERY: u64 = 50;

/// The first two columns of each table.
type Rows = BTreeMap<(String, i64), i64>;

/// See the module comment.
pub struct Mirror {
    rows: Rows,
    total: i64,
    /// All transactions before it are applied.
    pub position: Lsn,
    /// The number of transactions that it has applied.
    pub applied: u64,
    /// The number of messages that came again.
    pub repeated: u64,
    /// The Commit messages and changes by their positions.
    seen: HashMap<Lsn, Bytes>,
    stream: Option<Stream>,
}

struct Stream {
    connection: ReplicationClient,
    tables: HashMap<u32, String>,
    changes: Vec<(u32, Change)>,
}

async fn read_rows(session: &mut Session) -> anyhow::Result<Rows> {
    let mut rows = Rows::new();
    for table in TABLES {
        for row in session.rows(&format!("TABLE {table}")).await? {
            let number = |at: usize| row[at].as_deref().unwrap_or_default().parse();
            rows.insert((table.to_owned(), number(0)?), number(1)?);
        }
    }
    Ok(rows)
}

fn number(cell: &Cell) -> i64 {
    let Cell::Text(text) = cell else { panic!("{cell:?} is no number") };
    String::from_utf8_lossy(text).parse().expect("the columns are integers")
}

fn total(rows: &Rows) -> i64 {
    rows.iter().take_while(|((table, _), _)| table == TABLES[0]).map(|(_, balance)| balance).sum()
}

impl Mirror {
    /// Creates the publication and the slot at one gateway, and copies the tables at another.
    pub async fn create(gateways: &Gateways) -> Mirror {
        let copy = async || {
            let mut connection = ReplicationClient::connect(gateways.ports[0], &gateways.database).await?;
            connection.run(&format!("CREATE PUBLICATION {NAME} FOR TABLE {}", TABLES.join(", "))).await?;
            let created = connection.run(&format!("CREATE_REPLICATION_SLOT {NAME} LOGICAL pgoutput")).await?;
            let mut session = gateways.session(1);
            session
                .batch(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{}'", created[2]))
                .await?;
            anyhow::Ok((read_rows(&mut session).await?, Lsn::parse(&created[1])?))
        };
        let (rows, position) = copy().await.expect("the slot is created");
        Mirror { total: total(&rows), rows, position, applied: 0, repeated: 0, seen: HashMap::new(), stream: None }
    }

    /// Leaves the slot without a consumer.
    pub fn disconnect(&mut self) {
        self.stream = None;
    }

    /// Streams from this gateway from now on.
    pub async fn connect(&mut self, gateways: &Gateways, index: usize) {
        self.disconnect();
        let connection = eventually("the slot can be read", SETTLE, async || {
            let mut connection = ReplicationClient::connect(gateways.ports[index], &gateways.database).await?;
            connection.start(NAME, Lsn(0), &format!("(proto_version '1', publication_names '{NAME}')")).await?;
            Ok(connection)
        });
        self.stream = Some(Stream { connection: connection.await, tables: HashMap::new(), changes: Vec::new() });
    }

    /// The number of changes that it has received of an unfinished transaction.
    pub fn unfinished(&self) -> usize {
        self.stream.as_ref().map_or(0, |stream| stream.changes.len())
    }

    /// Applies the stream until a condition holds. Fails if the stream does, and panics if it is wrong.
    pub async fn follow(&mut self, is_done: impl Fn(&Mirror) -> bool) -> anyhow::Result<()> {
        while !is_done(self) {
            let stream = self.stream.as_mut().expect("it is connected");
            let (position, data) = match stream.connection.next().await? {
                Downstream::Data(position, data) => (position, data),
                Downstream::Keepalive { sent, wants_reply } => {
                    self.position = self.position.max(sent);
                    if wants_reply {
                        stream.connection.acknowledge(self.position).await?;
                    }
                    continue;
                }
            };
            let message = Message::decode(data.clone())?;
            if matches!(message, Message::Change { .. } | Message::Commit { .. }) {
                let earlier = self.seen.insert(position, data.clone());
                assert!(earlier.is_some() || position > self.position, "a new message at the old position {position}");
                assert!(earlier.as_ref().is_none_or(|earlier| *earlier == data), "two messages at {position}");
                self.repeated += u64::from(earlier.is_some());
            }
            match message {
                Message::Relation(relation) => drop(stream.tables.insert(relation.oid, relation.name)),
                Message::Change { relation, change, .. } => stream.changes.push((relation, change)),
                Message::Commit { end, .. } if end <= self.position => stream.changes.clear(),
                Message::Commit { end, .. } => {
                    for (relation, change) in stream.changes.drain(..) {
                        apply(&mut self.rows, &stream.tables[&relation], change);
                    }
                    assert_eq!(total(&self.rows), self.total, "the total at {end}");
                    (self.position, self.applied) = (end, self.applied + 1);
                    if self.applied.is_multiple_of(ACKNOWLEDGE_EVERY) {
                        stream.connection.acknowledge(end).await?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Applies this many more transactions.
    pub async fn progress(&mut self, transactions: u64) {
        let wanted = self.applied + transactions;
        let following = tokio::time::timeout(2 * SETTLE, self.follow(|mirror| mirror.applied >= wanted));
        let followed = following.await;
        followed
            .unwrap_or_else(|_| panic!("only {} of {wanted} transactions", self.applied))
            .expect("the stream goes on");
    }

    /// Catches up with the tables, whose writers must have stopped, and compares.
    pub async fn compare(&mut self, session: &mut Session) -> anyhow::Result<()> {
        let end = Lsn::parse(&session.value("SELECT pg_current_wal_lsn()").await?)?;
        tokio::time::timeout(2 * SETTLE, self.follow(|mirror| mirror.position >= end)).await??;
        let stored = read_rows(session).await?;
        ensure!(
            self.rows == stored,
            "the mirror has {} rows and the tables {}, and they differ",
            self.rows.len(),
            stored.len()
        );
        Ok(())
    }
}

fn apply(rows: &mut Rows, table: &str, change: Change) {
    let (old, new) = match change {
        Change::Insert { new } => (None, Some(new)),
        Change::Update { old, new } => (Some(old.unwrap_or_else(|| new.clone())), Some(new)),
        Change::Delete { old } => (Some(old), None),
    };
    if let Some(old) = old {
        assert!(rows.remove(&(table.to_owned(), number(&old[0]))).is_some(), "{table} lacks {old:?}");
    }
    if let Some(new) = new {
        assert!(rows.insert((table.to_owned(), number(&new[0])), number(&new[1])).is_none(), "{table} has {new:?}");
    }
}
