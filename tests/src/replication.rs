//! A replication connection, for tests that read a slot's stream message by message.

use anyhow::{Context as _, bail};
use quorate_replication::Lsn;
use quorate_replication::stream::{Downstream, Status};
use quorate_shell::wire::{Connection, Event, Target};

use crate::grid::SETTLE;

/// A session with `replication=database`. Errors of the server begin with their SQLSTATE.
pub struct ReplicationClient(Connection);

impl ReplicationClient {
    /// Connects as the superuser of an open grid.
    pub async fn connect(port: u16, database: &str) -> anyhow::Result<ReplicationClient> {
        ReplicationClient::open(&format!("postgres://quorate@127.0.0.1:{port}/{database}")).await
    }

    /// Connects to a URL.
    pub async fn open(url: &str) -> anyhow::Result<ReplicationClient> {
        let mut target: Target = url.parse()?;
        target.is_replication = true;
        Ok(ReplicationClient(Connection::open(&target, 0).await?.0))
    }

    /// `None` once the session is ready for a command.
    async fn event(&mut self) -> anyhow::Result<Option<Event>> {
        let event = tokio::time::timeout(SETTLE, self.0.next()).await.context("the server is silent")??;
        let Some(Event::Error(report)) = event else { return Ok(event) };
        while let Ok(Some(_)) = self.0.next().await {}
        bail!("{} {}", report.code(), Vec::from_iter(b"MDH".iter().filter_map(|it| report.field(*it))).join(" "))
    }

    /// Runs a command or a statement, and returns the values of all its rows.
    pub async fn run(&mut self, command: &str) -> anyhow::Result<Vec<String>> {
        self.0.query(command).await?;
        self.remaining_values().await
    }

    async fn remaining_values(&mut self) -> anyhow::Result<Vec<String>> {
        let mut values = Vec::new();
        while let Some(event) = self.event().await? {
            if let Event::Row(row) = event {
                values.extend(row.to_text().into_iter().map(Option::unwrap_or_default));
            }
        }
        Ok(values)
    }

    /// Starts streaming. `options` are those of the plugin, in parentheses.
    pub async fn start(&mut self, slot: &str, position: Lsn, options: &str) -> anyhow::Result<()> {
        self.0.query(&format!("START_REPLICATION SLOT {slot} LOGICAL {position} {options}")).await?;
        self.event().await?.map(drop).context("no stream has begun")
    }

    /// The next message of the stream.
    pub async fn next(&mut self) -> anyhow::Result<Downstream> {
        match self.event().await? {
            Some(Event::CopyData(data)) => Ok(Downstream::decode(data)?),
            other => bail!("the stream has ended with {other:?}"),
        }
    }

    /// The next message of a textual plugin.
    pub async fn next_line(&mut self) -> anyhow::Result<(Lsn, String)> {
        loop {
            if let Downstream::Data(position, data) = self.next().await? {
                return Ok((position, String::from_utf8(data.into())?));
            }
        }
    }

    /// Sends any bytes in the stream.
    pub async fn send(&mut self, data: &[u8]) -> anyhow::Result<()> {
        Ok(self.0.copy_data(data).await?)
    }

    /// Acknowledges a position.
    pub async fn acknowledge(&mut self, position: Lsn) -> anyhow::Result<()> {
        self.send(&Status { written: position, flushed: position, applied: position, wants_reply: false }.encode())
            .await
    }

    /// Ends the stream, and waits until the session is ready.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.0.copy_end(None).await?;
        self.remaining_values().await.map(drop)
    }
}
