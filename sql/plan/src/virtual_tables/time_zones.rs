//! The time zones and their abbreviations, with their offsets at the start of the transaction.

use super::{Definition, TableContext, system_table};
use crate::value::{Interval, NamedZone, TimeZone, USECS_PER_SEC, Value, zone_abbreviations};

pub(super) const TABLES: &[&Definition] = &[&NAMES, &ABBREVIATIONS];

fn offset(sources: &TableContext<'_>, zone: &TimeZone) -> Value {
    let seconds = zone.offset_at(sources.context.transaction_timestamp());
    Value::Interval(Interval { months: 0, days: 0, micros: i64::from(seconds) * USECS_PER_SEC })
}

system_table! {
    NAMES = "pg_catalog"."pg_timezone_names"(12126),
    |sources| NamedZone::all(),
    |zone| {
        "name" "text" = zone.name();
        "abbrev" "text" = TimeZone::Named(zone).abbreviation_at(sources.context.transaction_timestamp());
        "utc_offset" "interval" = offset(sources, &TimeZone::Named(zone));
        "is_dst" "bool" = zone.is_daylight_saving(sources.context.transaction_timestamp());
    }
}

/// The abbreviations of daylight saving times.
const DAYLIGHT_SAVING: &str = "acdt acsst adt aedt aesst akdt almst awsst azost bdst brst bst cadt cdt cest cetdst \
    chadt clst clt easst east edt eest eetdst egst fjst fnst idt kdt kgst lhdt mdt mest mesz \
    metdst msd must ndt nzdt pdt pkst pmdt pyst sadt ulast uyst uzst wadt wdt wetdst wgst \
    yekst";

system_table! {
    ABBREVIATIONS = "pg_catalog"."pg_timezone_abbrevs"(12122),
    |sources| zone_abbreviations().into_iter().filter_map(|name| Some((name, TimeZone::of_abbreviation(name)?))),
    |(name, zone)| {
        "abbrev" "text" = name.to_ascii_uppercase();
        "utc_offset" "interval" = offset(sources, &zone);
        "is_dst" "bool" = DAYLIGHT_SAVING.split(' ').any(|it| it == name);
    }
}
