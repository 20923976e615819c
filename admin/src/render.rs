//! Renders responses as text. Operators' scripts depend on the layout of `dbStatus`, so its labels, headings and order
//! are fixed.

use quorate_proto::{Refused, admin as pb};

use crate::cli::SectionArgs;
use crate::table::{self, number, text};
use crate::zone::Zone;

/// A line that says how the database is and what to do, then the sections that were asked for.
#[must_use]
pub fn database(status: &pb::DatabaseStatus, sections: SectionArgs, zone: Zone) -> String {
    let mut parts = vec![verdict(&format!("Database {}", status.name), &status.verdict, &status.next_steps)];
    parts[0].extend(status.standby.iter().map(|it| format!("  Standby of {}: {}\n", it.location, standby(it, zone))));
    parts[0].extend(status.warnings.iter().map(|warning| format!("  Warning: {warning}\n")));
    if sections.summary {
        let is_standby = status.standby.is_some();
        let mode = status.durability.map(|is| pb::Durability { read_only: is.read_only || is_standby, ..is });
        parts.push(summary(status, zone) + &mode.map(|is| durability(is, zone)).unwrap_or_default());
        parts.extend(
            (!status.replication_slots.is_empty()).then(|| status.replication_slots.iter().map(slot).collect()),
        );
    }
    if sections.element {
        parts.push(elements(status, zone));
    }
    if sections.replicaset {
        parts.push(replica_sets(status, zone));
    }
    if sections.dataspacegroup {
        parts.push(data_space_groups(status, zone));
    }
    parts.join("\n")
}

/// The state of a standby, and how far it is.
#[must_use]
pub fn standby(standby: &pb::Standby, zone: Zone) -> String {
    let lag = standby.lag_ms.map(|lag| format!(", {}.{} s behind", lag / 1000, lag % 1000 / 100));
    let applied =
        (standby.applied_ms != 0).then(|| format!(", with the commits up to {}", zone.exact(standby.applied_ms)));
    let message = (!standby.message.is_empty()).then(|| format!(": {}", standby.message));
    [Some(standby.state.clone()), lag, applied, message].into_iter().flatten().collect()
}

fn slot(slot: &pb::ReplicationSlot) -> String {
    let (usage, size) = (if slot.active { "active" } else { "inactive" }, crate::inspect::size(slot.retained_bytes));
    let state = if slot.lost { "lost".to_owned() } else { format!("{usage}, {size} behind") };
    format!("Replication slot {}: {state}\n", slot.name)
}

fn verdict(of: &str, text: &str, next_steps: &[String]) -> String {
    let mut output = format!("{of}: {text}\n");
    for step in next_steps {
        output += &format!("  Next: {step}\n");
    }
    output
}

fn durability(durability: pb::Durability, zone: Zone) -> String {
    let changing = if durability.changing { " (in progress)" } else { "" };
    let mode = if durability.read_only { "read-only" } else { "read-write" };
    let went_back = durability.went_back.map(|pb::Epoch { number, time_ms }| {
        format!(
            "Last rolled back to epoch {number} of {}; no commit acknowledged before that epoch was lost\n",
            zone.event(time_ms)
        )
    });
    format!("\nDurability: {}{changing}, {mode}\n{}", durability.wanted, went_back.unwrap_or_default())
}

fn summary(status: &pb::DatabaseStatus, zone: Zone) -> String {
    let count = status.counters.unwrap_or_default();
    let progress = |number: u32| if number == 0 { String::new() } else { format!(" ({number} in progress)") };
    format!(
        "Database {} summary status as of {}\n\n{},{},{}\n\
         Completely created elements: {} (of {}){}\n\
         Completely loaded elements: {} (of {}){}\n\
         Completely created replica sets: {} (of {})\n\
         Completely loaded replica sets: {} (of {})\n\n\
         Open elements: {} (of {}){}\n",
        status.name,
        zone.ctime(status.as_of_ms),
        status.create,
        status.load,
        status.open,
        count.elements_created,
        count.elements,
        progress(count.elements_creating),
        count.elements_loaded,
        count.elements,
        progress(count.elements_loading),
        count.replica_sets_created,
        count.replica_sets,
        count.replica_sets_loaded,
        count.replica_sets,
        count.elements_open,
        count.elements,
        progress(count.elements_opening),
    )
}

fn elements(status: &pb::DatabaseStatus, zone: Zone) -> String {
    let columns =
        [text("Host"), text("Instance"), number("Elem"), text("Status"), text("Date/Time of Event "), text("Message")];
    let rows: Vec<Vec<String>> = status
        .elements
        .iter()
        .map(|element| {
            vec![
                element.host.clone(),
                element.instance.clone(),
                element.number.to_string(),
                element.status.clone(),
                zone.event(element.since_ms),
                element.message.clone(),
            ]
        })
        .collect();
    let title = format!("Database {} element level status as of {}", status.name, zone.ctime(status.as_of_ms));
    format!("{title}\n\n{}", table::render(&columns, &rows))
}

fn replica_sets(status: &pb::DatabaseStatus, zone: Zone) -> String {
    let mut mapped: Vec<&pb::Element> = status.elements.iter().filter(|element| element.replica_set != 0).collect();
    mapped.sort_by_key(|element| (element.replica_set, element.data_space_group, element.number));
    let title = format!("Database {} Replica Set status as of {}", status.name, zone.ctime(status.as_of_ms));
    let rows = mapped.iter().map(|element| (element.replica_set, element.data_space_group, *element));
    format!("{title}\n\n{}", grouped(["RS", "DS"], rows, zone))
}

fn data_space_groups(status: &pb::DatabaseStatus, zone: Zone) -> String {
    let mut mapped: Vec<&pb::Element> = status.elements.iter().filter(|element| element.replica_set != 0).collect();
    mapped.sort_by_key(|element| (element.data_space_group, element.replica_set, element.number));
    let title = format!("Database {} Data Space Group status as of {}", status.name, zone.ctime(status.as_of_ms));
    let rows = mapped.iter().map(|element| (element.data_space_group, element.replica_set, *element));
    format!("{title}\n\n{}", grouped(["DS", "RS"], rows, zone))
}

/// A table whose first number appears only on the first row of each group.
fn grouped<'a>(
    headings: [&'static str; 2],
    elements: impl Iterator<Item = (u32, u32, &'a pb::Element)>,
    zone: Zone,
) -> String {
    let columns = [
        number(headings[0]),
        number(headings[1]),
        number("Elem"),
        text("Host"),
        text("Instance"),
        text("Status"),
        text("Date/Time of Event "),
        text("Message"),
    ];
    let mut last = None;
    let rows: Vec<Vec<String>> = elements
        .map(|(first, second, element)| {
            let heads = last.replace(first) != Some(first);
            vec![
                if heads { first.to_string() } else { String::new() },
                second.to_string(),
                element.number.to_string(),
                element.host.clone(),
                element.instance.clone(),
                element.status.clone(),
                zone.event(element.since_ms),
                note(element),
            ]
        })
        .collect();
    table::render(&columns, &rows)
}

/// The message, and whether the element leads its set or is its witness.
fn note(element: &pb::Element) -> String {
    let parts =
        [(element.leader, "leader"), (element.witness, "witness"), (!element.message.is_empty(), &element.message)];
    parts.iter().filter_map(|(holds, part)| holds.then_some(*part)).collect::<Vec<_>>().join("; ")
}

/// Databases, one a line.
#[must_use]
pub fn list(databases: &[pb::DatabaseStatus]) -> String {
    let letter = |yes: bool| if yes { "Y" } else { "N" }.to_owned();
    let rows: Vec<Vec<String>> = databases
        .iter()
        .map(|status| {
            let loaded = status.load.starts_with("loaded");
            vec![status.name.clone(), letter(loaded), letter(status.open == "open")]
        })
        .collect();
    table::render(&[text("Database"), text("Loaded"), text("Opened")], &rows)
}

/// The grid and its instances.
#[must_use]
pub fn grid(reply: &pb::GridDisplayReply, zone: Zone) -> String {
    let warnings: String = reply.warnings.iter().map(|warning| format!("  Warning: {warning}\n")).collect();
    let databases = if reply.databases.is_empty() { "none".to_owned() } else { reply.databases.join(", ") };
    let labels = [
        ("Grid name:", reply.name.clone()),
        ("Grid GUID:", reply.uuid.clone()),
        ("Created:", zone.event(reply.created_ms)),
        ("K:", reply.k.to_string()),
        ("Model version:", reply.version.to_string()),
        ("Seq:", reply.sequence.to_string()),
        ("Databases:", databases),
    ];
    let width = labels.iter().map(|(label, _)| label.len()).max().unwrap_or(0);
    let lines: Vec<String> = labels.iter().map(|(label, value)| format!("{label:<width$} {value}\n")).collect();
    format!(
        "{}\n{}\nInstances as of {}\n\n{}",
        verdict(&format!("Grid {}", reply.name), &reply.verdict, &reply.next_steps) + &warnings,
        lines.concat(),
        zone.ctime(reply.as_of_ms),
        instances(&reply.instances, zone)
    )
}

/// Events, one a line, with the number of the change that each belongs to.
#[must_use]
pub fn events(reply: &pb::GridEventsReply, zone: Zone) -> String {
    let columns = [text("Date/Time of Event "), number("Seq"), text("Event")];
    let row = |event: &pb::Event| vec![zone.event(event.at_ms), event.sequence.to_string(), event.text.clone()];
    let rows: Vec<Vec<String>> = reply.events.iter().map(row).collect();
    format!("Grid events as of {}\n\n{}", zone.ctime(reply.as_of_ms), table::render(&columns, &rows))
}

/// The progress of an upgrade.
#[must_use]
pub fn upgrade(reply: &pb::GridUpgradeReply) -> String {
    let columns = [text("Host"), text("Instance"), text("Status"), number("Level")];
    let rows: Vec<Vec<String>> = reply
        .instances
        .iter()
        .map(|instance| {
            let level = if instance.level == 0 { "unknown".to_owned() } else { instance.level.to_string() };
            let status = if instance.up { "up" } else { "down" };
            vec![instance.host.clone(), instance.instance.clone(), status.to_owned(), level]
        })
        .collect();
    let next: String = reply.next_steps.iter().map(|step| format!("  Next: {step}\n")).collect();
    format!(
        "Grid {} works at feature level {}. The newest level that each instance supports:\n\n{}\n{}\n{next}",
        reply.name,
        reply.level,
        table::render(&columns, &rows),
        reply.verdict
    )
}

/// Instances, one a line.
#[must_use]
pub fn instances(instances: &[pb::Instance], zone: Zone) -> String {
    let columns = [
        text("Host"),
        text("Instance"),
        number("DS"),
        text("Management"),
        text("Status"),
        text("Date/Time of Event "),
        text("SQL"),
        text("Admin"),
        text("Message"),
    ];
    let rows: Vec<Vec<String>> = instances
        .iter()
        .map(|instance| {
            let role = match (instance.management, instance.active) {
                (false, _) => "",
                (true, false) => "standby",
                (true, true) => "active",
            };
            vec![
                instance.host.clone(),
                instance.name.clone(),
                if instance.data { instance.data_space_group.to_string() } else { String::new() },
                role.to_owned(),
                if instance.up { "up" } else { "down" }.to_owned(),
                zone.event(instance.since_ms),
                instance.sql_address.clone(),
                instance.peer_address.clone(),
                instance.message.clone(),
            ]
        })
        .collect();
    table::render(&columns, &rows)
}

/// The comparison of all replicas.
#[must_use]
pub fn verification(reply: &pb::DbVerifyReply, zone: Zone) -> String {
    let columns =
        [number("RS"), number("Index"), number("Elem"), text("Host"), text("Instance"), text("Hash"), text("Message")];
    let mut rows = Vec::new();
    for set in &reply.replica_sets {
        for (position, element) in set.elements.iter().enumerate() {
            let heads = position == 0;
            let message = if heads && element.message.is_empty() { &set.message } else { &element.message };
            rows.push(vec![
                if heads { set.number.to_string() } else { String::new() },
                if heads { set.index.to_string() } else { String::new() },
                element.number.to_string(),
                element.host.clone(),
                element.instance.clone(),
                element.hash.clone(),
                message.clone(),
            ]);
        }
    }
    let title = format!("Database {} verification as of {}", reply.database, zone.ctime(reply.as_of_ms));
    let resumed = match reply.replica_sets.iter().map(|set| set.resumed_rows).sum::<u64>() {
        0 => String::new(),
        rows => format!("\nResumed after {rows} rows and index entries that an earlier run has compared\n"),
    };
    format!("{title}\n\n{}{resumed}", table::render(&columns, &rows))
}

/// The result of a verification: `Ok` when all replicas are identical and all indexes agree with their tables.
///
/// # Errors
/// The sets that differ, and those that could not be compared.
pub fn verification_result(reply: &pb::DbVerifyReply) -> Result<String, Refused> {
    if reply.identical {
        let sets = reply.replica_sets.len();
        let plural = if sets == 1 { "" } else { "s" };
        return Ok(format!("All replicas of {sets} replica set{plural} are identical{}", indexes_result(reply)?));
    }
    let differs = |set: &pb::SetVerification| {
        let mut hashes: Vec<&str> =
            set.elements.iter().map(|element| element.hash.as_str()).filter(|hash| !hash.is_empty()).collect();
        hashes.dedup();
        hashes.len() > 1
    };
    let list = |wanted: bool| {
        let sets = reply.replica_sets.iter().filter(|set| !set.identical && differs(set) == wanted);
        sets.map(|set| set.number.to_string()).collect::<Vec<_>>().join(", ")
    };
    let (different, unknown) = (list(true), list(false));
    let (mut parts, mut hints) = (Vec::new(), Vec::new());
    if !different.is_empty() {
        parts.push(format!("replicas differ in replica set {different}"));
        hints.push("This is a bug. Keep the data directories of all instances, and report it");
    }
    if !unknown.is_empty() {
        parts.push(format!("not every replica could be compared in replica set {unknown}"));
        hints.push("The table shows why a replica returned no hash; run dbVerify -resume when its instance is back");
    }
    Err(Refused { number: 0, text: parts.join("; "), hint: hints.join("\n  ") })
}

/// A further line, if there are indexes.
fn indexes_result(reply: &pb::DbVerifyReply) -> Result<String, Refused> {
    let refused = |text, hint: &str| Err(Refused { number: 0, text, hint: hint.to_owned() });
    if !reply.indexes_message.is_empty() {
        return refused(
            format!("the indexes could not be compared: {}", reply.indexes_message),
            "Run dbVerify again when all replica sets have leaders",
        );
    }
    let wrong = reply.indexes.iter().filter(|index| index.missing + index.surplus > 0).map(|index| {
        let pb::IndexVerification { table, index, missing, surplus, .. } = index;
        format!("index {index:?} does not match table {table:?} (entries missing: {missing}, surplus: {surplus})")
    });
    match (wrong.collect::<Vec<_>>(), reply.indexes.len()) {
        (wrong, _) if !wrong.is_empty() => {
            refused(wrong.join("; "), "Rebuild the index with REINDEX INDEX. This is a bug; please report it")
        }
        (_, 0) => Ok(String::new()),
        (_, 1) => Ok("\n1 index agrees with its table".to_owned()),
        (_, all) => Ok(format!("\n{all} indexes agree with their tables")),
    }
}

/// A warning over an answer that may be out of date.
#[must_use]
pub fn stale(stale: &pb::Stale, zone: Zone) -> String {
    let why = if stale.reason.is_empty() { String::new() } else { format!(": {}", stale.reason) };
    format!(
        "STALE: no majority of the management instances answers{why}\n  This is the last recorded state, from {}; only \
         the status `down` is current, as seen by this instance\n  It may itself be cut off: ask the other instances with --at before you act\n",
        zone.ctime(stale.known_ms),
    )
}
