//! `dbAdvise` and its screen.

use quorate_proto::admin as pb;

use super::distribution::slot_list;
use super::{SCAN_TIMEOUT, Session};
use crate::client::{Failure, Kind};
use crate::table::{self, number, text};
use crate::{Exit, printable};

impl Session {
    pub(super) async fn db_advise(&self, database: &str, replica_sets: Option<u32>) -> Result<Exit, Failure> {
        let request = pb::DbAdviseRequest { database: database.to_owned(), replica_sets };
        let send = async |mut client: pb::AdminClient<_>| client.db_advise(request.clone()).await;
        let reply = self.grid.call(Kind::ReadOnly, SCAN_TIMEOUT, send).await?;
        self.print(&reply, || screen(&reply)).map(|()| Exit::Done)
    }
}

fn screen(reply: &pb::DbAdviseReply) -> String {
    if reply.groups.is_empty() && reply.slots.is_none() {
        let why = match &*reply.obstacle {
            "" => "Its tables are well placed, or it has had fewer than 100 transactions in the last hour",
            obstacle => obstacle,
        };
        return format!("No change is proposed for database {}\n  {why}\n", reply.database);
    }
    let groups = (1..).zip(&reply.groups).map(|(ordinal, it)| group(ordinal, it));
    Vec::from_iter(groups.chain(reply.slots.iter().map(|it| slots(&reply.database, it)))).join("\n")
}

fn percent(fraction: f64) -> String {
    format!("{:.0} %", 100.0 * fraction)
}

fn slots(database: &str, advice: &pb::SlotAdvice) -> String {
    format!(
        "With the tables as they are, the busiest replica set has {} of the work. To lower that to {}:\n  \
         quorate-admin dbDistribute {} -slots {} -apply\n",
        percent(advice.busiest_set_now),
        percent(advice.busiest_set_after),
        printable::text(database),
        slot_list(&advice.moves)
    )
}

fn group(ordinal: u32, group: &pb::PlacementGroup) -> String {
    let row = |(when, cost): (&str, Option<pb::PredictedCost>)| {
        let pb::PredictedCost { requests, two_phase, busiest_set } = cost.unwrap_or_default();
        vec![when.to_owned(), format!("{requests:.1}"), percent(two_phase), percent(busiest_set)]
    };
    let columns = [text("Predicted"), number("Requests"), number("Two-phase"), number("Busiest set")];
    let costs = table::render(&columns, &[("now", group.now), ("after", group.after)].map(row));
    // A reason names columns, and a line break in a name would end the comment.
    let changes = group
        .changes
        .iter()
        .map(|it| format!("{};\n  -- {}\n", it.statement, it.reason.replace(char::is_control, " ")));
    format!("Group {ordinal}, from {} sampled transactions\n\n{costs}\n{}", group.samples, String::from_iter(changes))
}
