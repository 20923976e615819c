//! `gridDiagnose`: the replies of the read-only calls, as one JSON document.
//!
//! It uses only calls that viewers may make, which return no rows and no secrets. It leaves out sessions, whose
//! application names are the clients' own text. A call that fails is recorded with its error, because the document is
//! needed most when a part of the grid is down.

use futures::future::join_all;
use quorate_proto::admin as pb;
use serde::Serialize;
use serde_json::{Value, json};

use super::{REQUEST_TIMEOUT, Session, show};
use crate::client::{Failure, Kind};
use crate::{Exit, printable};

fn section(reply: &Result<impl Serialize, Failure>) -> Value {
    reply.as_ref().map_or_else(Failure::document, |reply| json!(reply))
}

impl Session {
    pub(super) async fn grid_diagnose(&self) -> Result<Exit, Failure> {
        macro_rules! ask {
            ($call:ident, $request:expr) => {
                self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, async |mut client: pb::AdminClient<_>| {
                    client.$call($request).await
                })
            };
        }
        // If no instance responds, the command fails like any other.
        let management = ask!(mgmt_status, pb::MgmtStatusRequest {}).await?;
        let (grid, status, events, failovers, upgrade, options, moves, configuration) = futures::join!(
            ask!(grid_display, pb::GridDisplayRequest::default()),
            ask!(db_status, pb::DbStatusRequest::default()),
            ask!(grid_events, pb::GridEventsRequest::default()),
            ask!(failover_log, pb::FailoverLogRequest::default()),
            ask!(grid_upgrade, pb::GridUpgradeRequest::default()),
            ask!(grid_options, pb::GridOptionsRequest::default()),
            ask!(grid_balance, pb::GridBalanceRequest::default()),
            ask!(config_check, pb::ConfigCheckRequest {}),
        );
        let databases = status.iter().flat_map(|status| &status.databases);
        let details = join_all(databases.map(async |database| {
            section(&ask!(db_details, pb::DbDetailsRequest { database: database.name.clone() }).await)
        }));
        let document = json!({
            "version": env!("CARGO_PKG_VERSION"),
            "mgmtStatus": management,
            "gridDisplay": section(&grid),
            "dbStatus": section(&status),
            "dbDetails": details.await,
            "gridEvents": section(&events),
            "failoverLog": section(&failovers),
            "gridUpgrade": section(&upgrade),
            "gridOptions": section(&options),
            "gridBalance": section(&moves),
            "configCheck": section(&configuration),
        });
        self.printed.set(true);
        show(&format!("{}\n", printable::json(&format!("{document:#}"))))?;
        Ok(Exit::Done)
    }
}
