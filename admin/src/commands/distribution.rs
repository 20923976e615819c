//! The commands that change a database's replica sets, and their output. Waiting only polls: the grid continues without
//! this tool.
//!
//! A request that loses rows is sent twice: first to show what would be lost, and then, after the operator confirms, to
//! execute exactly that.

use std::io::BufRead as _;
use std::time::Duration;

use quorate_proto::Refused;
use quorate_proto::admin as pb;

use super::{Session, note, note_progress, show};
use crate::cli::{ConfirmArgs, DistributeArgs};
use crate::client::{Failure, Kind};
use crate::table::{self, number, text};
use crate::wait::{JobWatch, is_about_database};
use crate::zone::Zone;
use crate::{Exit, printable};

/// The timeout of one request, which may have to count rows and scan logs.
const DISTRIBUTE_TIMEOUT: Duration = Duration::from_secs(60);

const OUTCOME_LOST: &str = "Distribution failed, error message lost due to process failure";

pub(super) fn refused(text: impl Into<String>, hint: String) -> Failure {
    Failure::Refused(Refused { number: 0, text: text.into(), hint })
}

impl Session {
    pub(super) async fn db_distribute(&self, args: &DistributeArgs) -> Result<Exit, Failure> {
        let request = pb::DbDistributeRequest {
            database: args.database.clone(),
            add: args.add.clone(),
            remove: args.departures.remove.clone(),
            evict: args.departures.evict.clone(),
            only: args.only.clone(),
            replica_sets: args.replica_sets,
            balance: args.balance,
            action: args.action().to_owned(),
            bandwidth: args.bandwidth,
            confirmed: Vec::new(),
            slots: args.slots.clone(),
            force: args.force,
        };
        let ask = async |confirmed| {
            let request = pb::DbDistributeRequest { confirmed, ..request.clone() };
            let send = async |mut client: pb::AdminClient<_>| client.db_distribute(request.clone()).await;
            self.grid.call(if args.apply { Kind::Change } else { Kind::ReadOnly }, DISTRIBUTE_TIMEOUT, send).await
        };
        if args.dry_run {
            return self.dry_run(&ask(Vec::new()).await?);
        }
        let reply = self.send_with_confirmation(ask, args.manner).await?;
        if !args.slots.is_empty() && reply.goal == 0 && reply.messages.is_empty() && reply.slots.is_empty() {
            let hint = "Upgrade all instances, and then run: quorate-admin gridUpgrade -finalize".to_owned();
            return Err(refused("The active management instance is too old to move single slots", hint));
        }
        if args.apply && reply.goal == 0 && reply.messages.is_empty() {
            self.print(&reply, || "The distribution map already matches the request\n".to_owned())?;
            return Ok(Exit::Done);
        }
        if args.apply || args.cancel || args.manner.wait.is_some() {
            return self.wait_and_report(reply, args.manner, args.cancel).await;
        }
        self.print(&reply, || match args.reset || args.resync {
            true => lines(&reply.messages),
            false => list(&reply),
        })?;
        Ok(Exit::Done)
    }

    pub(super) async fn db_revive(
        &self,
        request: pb::DbReviveRequest,
        dry_run: bool,
        manner: ConfirmArgs,
    ) -> Result<Exit, Failure> {
        let ask = async |confirmed| {
            let request = pb::DbReviveRequest { confirmed, ..request.clone() };
            let send = async |mut client: pb::AdminClient<_>| client.db_revive(request.clone()).await;
            self.grid.call(Kind::Change, DISTRIBUTE_TIMEOUT, send).await
        };
        if dry_run {
            return self.dry_run(&ask(Vec::new()).await?);
        }
        self.wait_and_report(self.send_with_confirmation(ask, manner).await?, manner, false).await
    }

    fn dry_run(&self, reply: &pb::DbDistributeReply) -> Result<Exit, Failure> {
        self.print(reply, || {
            let lost = reply.loss.iter().map(|lost| loss(lost, self.zone)).collect::<String>();
            let plan = if reply.plan.is_empty() {
                String::new()
            } else {
                format!("Planned steps:\n  {}\n", reply.plan.join("\n  "))
            };
            format!("{lost}{plan}{}Nothing was changed\n", lines(&reply.warnings))
        })?;
        Ok(Exit::Done)
    }

    /// Sends a request. If it would lose rows, sends it again with the operator's confirmation.
    async fn send_with_confirmation(
        &self,
        ask: impl AsyncFn(Vec<u64>) -> Result<pb::DbDistributeReply, Failure>,
        manner: ConfirmArgs,
    ) -> Result<pb::DbDistributeReply, Failure> {
        let reply = ask(Vec::new()).await?;
        let Some(lost) = &reply.loss else { return Ok(reply) };
        let name = printable::text(&reply.database);
        // On standard error, so that it is visible even if the output is JSON or discarded.
        loss(lost, self.zone).lines().for_each(|line| note(&printable::text(line)));
        if !manner.yes {
            note(&format!("This cannot be undone. To continue, type the name of the database ({name}):"));
            let typed = std::io::stdin().lock().lines().next().and_then(Result::ok).unwrap_or_default();
            if typed.trim() != reply.database {
                let hint = "Type the name of the database at the prompt, or pass -yes".to_owned();
                return Err(refused("Not confirmed; nothing was changed", hint));
            }
        }
        let reply = ask(lost.replica_sets.iter().map(|set| set.group).collect()).await?;
        match reply.loss {
            None => Ok(reply),
            Some(_) => Err(refused(
                "The affected replica sets have changed since you confirmed; nothing was changed",
                "Repeat the command".to_owned(),
            )),
        }
    }

    /// Reports what has started, waits for it to end, and reports the result.
    async fn wait_and_report(
        &self,
        began: pb::DbDistributeReply,
        manner: ConfirmArgs,
        cancels: bool,
    ) -> Result<Exit, Failure> {
        let name = printable::text(&began.database).into_owned();
        if !self.json {
            // The operator needs these before the wait, which continues even if the output is closed.
            drop(show(&lines(&began.warnings)));
        }
        if manner.nowait {
            let look = format!("Distribution started. Check its progress: quorate-admin dbDistribute {name} -list\n");
            self.print(&began, || lines(&began.messages) + if began.goal == 0 { "" } else { &look })?;
            return Ok(Exit::Done);
        }
        // A loss is final at once. Any other change can still be cancelled.
        let (is_final, goal) = (began.recovering || cancels, began.goal);
        if is_final && !self.json {
            // The wait continues even if the output is closed.
            drop(show(&lines(&began.messages)));
        }
        let (messages, plan, was_under_way) = (began.messages.clone(), began.plan.clone(), goal != 0);
        let warnings = began.warnings.clone();
        let ended = self.await_goal(began, manner.wait.unwrap_or(0)).await?;
        let rolled_back = was_under_way && if ended.version == goal { ended.rolled_back } else { cancels || !is_final };
        let ended = pb::DbDistributeReply { messages, plan, warnings, rolled_back, ..ended };
        let done = if is_final { String::new() } else { lines(&ended.messages) };
        self.print(&ended, || match (was_under_way || !ended.messages.is_empty(), rolled_back) {
            (false, _) => "No DbDistribute is currently in progress\n".to_owned(),
            (true, true) => "Distribution map Rolled Back\n".to_owned(),
            (true, false) => format!("{done}Distribution map updated\n{}", lines(&ended.notes)),
        })?;
        Ok(if rolled_back && !cancels { Exit::Refused } else { Exit::Done })
    }

    async fn await_goal(&self, now: pb::DbDistributeReply, seconds: u64) -> Result<pb::DbDistributeReply, Failure> {
        let request = pb::DbDistributeRequest { database: now.database.clone(), ..Default::default() };
        let name = printable::text(&request.database);
        let look = async |mut client: pb::AdminClient<_>| client.db_distribute(request.clone()).await;
        let hint = format!(
            "The distribution continues in the background. Check its progress: quorate-admin dbDistribute {name} -list"
        );
        let (goal, watch) = (now.goal, JobWatch { seconds, hint: &hint, is_fatal: is_about_database });
        let ask = async |_: &_| self.grid.call(Kind::ReadOnly, super::REQUEST_TIMEOUT, look).await;
        let pending = |now: &pb::DbDistributeReply| (now.goal != 0 && now.version < goal).then(|| progress(now));
        watch.follow(now, note_progress, ask, pending).await.map_err(|failure| {
            if is_about_database(&failure) || matches!(failure, Failure::TimedOut { .. }) {
                return failure;
            }
            let hint = format!(
                "The distribution continues when management is available again. Then run: quorate-admin \
                 dbDistribute {name} -resync"
            );
            refused(OUTCOME_LOST, hint)
        })
    }

    pub(super) async fn db_orphans(&self, database: &str, delete: bool) -> Result<Exit, Failure> {
        let request = pb::DbOrphansRequest { database: database.to_owned(), delete };
        let send = async |mut client: pb::AdminClient<_>| client.db_orphans(request.clone()).await;
        // Safe to retry even when it deletes, because that is idempotent.
        let reply = self.grid.call(Kind::ReadOnly, Duration::MAX, send).await?;
        let printed = self.print(&reply, || orphans(&reply));
        if delete || reply.foreign_keys.is_empty() {
            return printed.map(|()| Exit::Done);
        }
        let hint = format!(
            "Insert the parents again, drop the constraints, or delete these rows: quorate-admin dbVerify {} -orphans -delete",
            printable::text(database)
        );
        Err(refused("there are child rows without parents", hint))
    }
}

/// The value of `-slots` for these moves.
pub(super) fn slot_list(moves: &[pb::SlotMove]) -> String {
    Vec::from_iter(moves.iter().map(|it| format!("{}={}", it.slot, it.replica_set))).join(",")
}

fn lines(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

fn progress(reply: &pb::DbDistributeReply) -> String {
    let pb::DbDistributeReply { state, rows_done, rows, bytes_done, .. } = reply;
    if *rows == 0 {
        return state.clone();
    }
    let left = reply.seconds_left.filter(|_| !reply.paused).map(|seconds| format!(", about {seconds} s left"));
    format!("{state}: {rows_done} of {rows} rows, {} MiB{}", bytes_done >> 20, left.unwrap_or_default())
}

fn list(reply: &pb::DbDistributeReply) -> String {
    let shown = |number: u64| if number == 0 { String::new() } else { number.to_string() };
    let row = |entry: &pb::MapEntry| {
        let [set, group, slots] = [entry.replica_set, entry.data_space_group, entry.slots].map(|n| shown(n.into()));
        vec![set, group, shown(entry.element), entry.host.clone(), entry.instance.clone(), slots, entry.pending.clone()]
    };
    let columns =
        [number("RS"), number("DS"), number("Elem"), text("Host"), text("Instance"), number("Slots"), text("Pending")];
    let rows: Vec<_> = reply.map.iter().map(row).collect();
    let mut screen = format!("Distribution map version {}\n{}", reply.version, table::render(&columns, &rows));
    if let Some(sets) = reply.replica_sets {
        screen += &format!("Pending: {sets} replica sets\n");
    }
    if !reply.slots.is_empty() {
        screen += &format!("Pending: -slots {}\n", slot_list(&reply.slots));
    }
    if reply.goal != 0 {
        screen += &format!("Changing to version {}, {}\n", reply.goal, progress(reply));
    }
    if reply.bandwidth != 0 {
        screen += &format!("Row movement is limited to {} MiB/s\n", reply.bandwidth);
    }
    screen
}

/// Describes a loss for the operator to confirm.
fn loss(loss: &pb::Loss, zone: Zone) -> String {
    let mut screen = String::new();
    for set in &loss.replica_sets {
        let state = match set.since_ms {
            0 => "still has a majority".to_owned(),
            since => format!("has had no majority since {}", zone.event(since)),
        };
        screen += &format!(
            "Replica set {} ({} of 4096 slots, on {}) {state}.\n",
            set.number,
            set.slots,
            set.instances.join(", ")
        );
        screen += &match (set.survivor.as_str(), set.complete_ms) {
            ("", _) if loss.goes_back || loss.no_table_has_rows => String::new(),
            ("", _) => "  All its rows will be lost.\n".to_owned(),
            (survivor, 0) => format!("  The copy on {survivor} survives, and has never been written to.\n"),
            (survivor, complete) => format!(
                "  The copy on {survivor} survives. It is complete up to {}; later transactions may be complete, \
                 partial or missing.\n",
                zone.event(complete)
            ),
        };
        screen.extend(set.gaps.iter().map(|gap| format!("  It also lacks {gap}, regardless of their age.\n")));
    }
    if loss.goes_back {
        screen += "All replica sets are rolled back to the newest epoch that all running copies have; all later \
             commits are lost.\n  That epoch may be older than the last one. If there is none, the sets are revived as \
             they are, and transactions may be partial.\n";
    }
    if !loss.tables.is_empty() {
        let row = |lost: &pb::TableRows| {
            let rows = match (lost.at_least, lost.rows) {
                (true, _) if lost.home_slot.is_some() => "all".to_owned(),
                (false, rows) if lost.home_slot.is_some() => format!("all {rows}"),
                (true, 0) => "unknown, possibly all".to_owned(),
                (true, rows) => format!("more than {rows}"),
                // An older manager reports an estimate of 0 in the same way as a count.
                (false, 0) => "few or none".to_owned(),
                (false, rows) => format!("about {rows}"),
            };
            vec![lost.table.clone(), rows, lost.referenced_by.join(", ")]
        };
        let rows: Vec<_> = loss.tables.iter().map(row).collect();
        screen += &table::render(&[text("Table"), number("Rows lost"), text("Referenced by")], &rows);
    }
    if !loss.tables_message.is_empty() {
        screen += &format!("The rows could not be counted: {}\n", loss.tables_message);
    }
    if loss.no_table_has_rows {
        screen += "No table has rows there, so none are lost and no restore is needed.\n";
    }
    if !loss.unbounded_sequences.is_empty() {
        screen += &format!(
            "These sequences may repeat values afterwards, until you move them on with setval: {}\n",
            loss.unbounded_sequences.join(", ")
        );
    }
    if !loss.replication_slots.is_empty() {
        screen += &format!(
            "These replication slots will be lost, and their consumers must copy the tables again: {}\n",
            loss.replication_slots.join(", ")
        );
    }
    if !loss.sequences_message.is_empty() {
        screen += &format!("The sequences and replication slots could not be checked: {}\n", loss.sequences_message);
    }
    screen.extend(loss.backup.as_ref().map(|backup| super::backup::advice(backup, zone)));
    if !loss.silent.is_empty() {
        screen += &format!(
            "Make sure that the machines of these instances are off: {}.\n  A machine that is only disconnected may \
             still serve clients, and their commits there are lost too.\n",
            loss.silent.join(", ")
        );
    }
    screen
}

fn orphans(reply: &pb::DbOrphansReply) -> String {
    if reply.foreign_keys.is_empty() {
        return "Every child row has its parent\n".to_owned();
    }
    let of_key = |pb::Orphans { table, constraint, parent, rows, examples }: &pb::Orphans| {
        let verb = if reply.deleted { "deleted" } else { "found" };
        let more = rows.saturating_sub(examples.len() as u64);
        let more = if more == 0 { String::new() } else { format!("  and {more} more\n") };
        let examples: String = examples.iter().map(|example| format!("  {example}\n")).collect();
        format!(
            "Table {table:?}, constraint {constraint:?}: {rows} {verb} without a parent in {parent:?}\n{examples}{more}"
        )
    };
    reply.foreign_keys.iter().map(of_key).collect()
}
