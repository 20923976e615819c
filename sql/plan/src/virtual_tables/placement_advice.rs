//! `quorate_placement_advice`. A role sees the proposals for its own tables, or all with `pg_read_all_stats`.

use super::{Definition, TableContext, system_table};
use crate::catalog::predefined_roles::READ_ALL_STATS;
use crate::error::Error;
use crate::statistics::advice::PlacementAdvice;

pub(super) const TABLES: &[&Definition] = &[&PLACEMENT_ADVICE];

fn visible(sources: &TableContext<'_>) -> Result<Vec<PlacementAdvice>, Error> {
    let rights = sources.rights;
    if !rights.inherited.contains(READ_ALL_STATS) && !sources.tables().any(|table| rights.owns(&table.acl)) {
        return Ok(Vec::new());
    }
    let mut advice = sources.gateways.placement_advice()?;
    let owns = |id| sources.catalog.table_by_id(id).is_some_and(|table| rights.owns(&table.acl));
    advice.retain(|it| rights.inherited.contains(READ_ALL_STATS) || owns(it.table));
    Ok(advice)
}

system_table! {
    PLACEMENT_ADVICE = "pg_catalog"."quorate_placement_advice"(19980), |sources| visible(sources)?, |advice| {
        "table_group" "int8" = i64::from(advice.group);
        "schemaname" "name" = advice.schema;
        "tablename" "name" = advice.name;
        "statement" "text" = advice.statement;
        "reason" "text" = advice.reason;
        "samples" "int8" = i64::from(advice.samples);
        "requests_now" "float8" = advice.now.requests;
        "requests_after" "float8" = advice.after.requests;
        "two_phase_now" "float8" = advice.now.two_phase;
        "two_phase_after" "float8" = advice.after.two_phase;
        "busiest_set_now" "float8" = advice.now.busiest_set;
        "busiest_set_after" "float8" = advice.after.busiest_set;
    }
}
