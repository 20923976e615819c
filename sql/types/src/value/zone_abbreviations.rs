//! Time zone abbreviations, as in PostgreSQL's default set.

/// Abbreviations in wide use, with today's offset in minutes east. Only these are also accepted as the session's zone.
#[rustfmt::skip]
const COMMON: &[(&str, i32)] = &[
    ("utc", 0), ("gmt", 0), ("z", 0), ("zulu", 0), ("ut", 0), ("wet", 0), ("west", 60), ("bst", 60), ("cet", 60),
    ("cest", 120), ("met", 60), ("mest", 120), ("eet", 120), ("eest", 180), ("msk", 180), ("ist", 120), ("sast", 120),
    ("est", -300), ("edt", -240), ("cst", -360), ("cdt", -300), ("mst", -420), ("mdt", -360), ("pst", -480),
    ("pdt", -420), ("akst", -540), ("akdt", -480), ("hst", -600), ("ast", -240), ("adt", -180), ("nst", -210),
    ("ndt", -150), ("brt", -180), ("art", -180), ("clt", -240), ("jst", 540), ("kst", 540), ("hkt", 480), ("sgt", 480),
    ("awst", 480), ("acst", 570), ("acdt", 630), ("aest", 600), ("aedt", 660), ("nzst", 720), ("nzdt", 780),
];

/// The other abbreviations with one offset, in minutes east.
#[rustfmt::skip]
const RARE: &[(&str, i32)] = &[
    ("acsst", 630), ("act", -300), ("acwst", 525), ("aesst", 660), ("aft", 270), ("almst", 420), ("almt", 360),
    ("amt", -240), ("awsst", 540), ("azost", 0), ("azot", -60), ("bdst", 120), ("bdt", 360), ("bnt", 480),
    ("bort", 480), ("bot", -240), ("bra", -180), ("brst", -120), ("btt", 360), ("cadt", 630), ("cast", 570),
    ("cct", 480), ("cetdst", 120), ("chadt", 825), ("chast", 765), ("chut", 600), ("clst", -180), ("cot", -300),
    ("cxt", 420), ("ddut", 600), ("eat", 180), ("eetdst", 180), ("egst", 0), ("egt", -60), ("fet", 180), ("fjst", 780),
    ("fjt", 720), ("fnst", -60), ("fnt", -120), ("galt", -360), ("gamt", -540), ("gft", -180), ("gilt", 720),
    ("ict", 420), ("idt", 180), ("irt", 210), ("jayt", 540), ("kdt", 600), ("kgst", 360), ("lhst", 630), ("ligt", 600),
    ("mart", -570), ("mesz", 120), ("metdst", 120), ("mez", 60), ("mht", 720), ("mmt", 390), ("mpt", 600), ("msd", 240),
    ("must", 300), ("mut", 240), ("mvt", 300), ("myt", 480), ("nft", -210), ("npt", 345), ("nzt", 720), ("pet", -300),
    ("pgt", 600), ("pht", 480), ("pkst", 360), ("pkt", 300), ("pmdt", -120), ("pmst", -180), ("pont", 660),
    ("pwt", 540), ("pyst", -180), ("ret", 240), ("sadt", 630), ("sct", 240), ("taht", -600), ("tft", 300), ("tjt", 300),
    ("tot", 780), ("trut", 600), ("tvt", 720), ("uct", 0), ("ulast", 540), ("uyst", -120), ("uyt", -180), ("uzst", 360),
    ("uzt", 300), ("vut", 660), ("wadt", 480), ("wakt", 720), ("wast", 420), ("wat", 60), ("wdt", 540), ("wetdst", 60),
    ("wft", 720), ("wgst", -120), ("wgt", -180), ("xjt", 360), ("yapt", 600), ("yekst", 360),
];

/// Abbreviations whose offset has changed, with the zone that has its history.
#[rustfmt::skip]
const CHANGING: &[(&str, &str)] = &[
    ("amst", "Asia/Yerevan"), ("anast", "Asia/Anadyr"), ("anat", "Asia/Anadyr"),
    ("arst", "America/Argentina/Buenos_Aires"), ("art", "America/Argentina/Buenos_Aires"),
    ("azst", "Asia/Baku"), ("azt", "Asia/Baku"), ("ckt", "Pacific/Rarotonga"), ("clt", "America/Santiago"),
    ("davt", "Antarctica/Davis"), ("easst", "Pacific/Easter"), ("east", "Pacific/Easter"),
    ("fkst", "Atlantic/Stanley"), ("fkt", "Atlantic/Stanley"), ("gest", "Asia/Tbilisi"),
    ("get", "Asia/Tbilisi"), ("gyt", "America/Guyana"), ("iot", "Indian/Chagos"), ("irkst", "Asia/Irkutsk"),
    ("irkt", "Asia/Irkutsk"), ("kgt", "Asia/Bishkek"), ("kost", "Pacific/Kosrae"),
    ("krast", "Asia/Krasnoyarsk"), ("krat", "Asia/Krasnoyarsk"), ("lhdt", "Australia/Lord_Howe"),
    ("lint", "Pacific/Kiritimati"), ("lkt", "Asia/Colombo"), ("magst", "Asia/Magadan"),
    ("magt", "Asia/Magadan"), ("mawt", "Antarctica/Mawson"), ("msk", "Europe/Moscow"),
    ("novst", "Asia/Novosibirsk"), ("novt", "Asia/Novosibirsk"), ("nut", "Pacific/Niue"),
    ("omsst", "Asia/Omsk"), ("omst", "Asia/Omsk"), ("petst", "Asia/Kamchatka"), ("pett", "Asia/Kamchatka"),
    ("pyt", "America/Asuncion"), ("sgt", "Asia/Singapore"), ("tkt", "Pacific/Fakaofo"),
    ("tmt", "Asia/Ashgabat"), ("ulat", "Asia/Ulaanbaatar"), ("vet", "America/Caracas"),
    ("vlast", "Asia/Vladivostok"), ("vlat", "Asia/Vladivostok"), ("volt", "Europe/Volgograd"),
    ("yakst", "Asia/Yakutsk"), ("yakt", "Asia/Yakutsk"), ("yekt", "Asia/Yekaterinburg"),
];

fn find<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
    table.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, meaning)| *meaning)
}

/// Today's offset of an abbreviation in wide use, in seconds east.
pub(super) fn common_offset(name: &str) -> Option<i32> {
    find(COMMON, name).map(|minutes| minutes * 60)
}

/// The offset of any other abbreviation that has only one, in seconds east.
pub(super) fn rare_offset(name: &str) -> Option<i32> {
    find(RARE, name).map(|minutes| minutes * 60)
}

/// The zone of an abbreviation whose offset has changed.
pub(super) fn changing_zone(name: &str) -> Option<&'static str> {
    find(CHANGING, name)
}

/// All abbreviations, in lower case.
pub fn zone_abbreviations() -> std::collections::BTreeSet<&'static str> {
    let fixed = COMMON.iter().chain(RARE).map(|(name, _)| *name);
    fixed.chain(CHANGING.iter().map(|(name, _)| *name)).collect()
}
