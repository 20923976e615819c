//! Renders a verdict as one self-contained HTML page without scripts. Everything but numbers and constants goes through
//! [`Text`].

mod chart;

use std::fmt::{self, Display, Formatter};

use crate::check::Anomaly;
use crate::history::seconds;
use crate::verdict::{Verdict, WorkloadResult, summary};

/// The names of outcomes, for people and for the style sheet.
const OUTCOMES: [&str; 3] = ["ok", "refused", "unknown"];

/// Stays text, in an element and in a quoted attribute.
struct Text<'a>(&'a str);

impl Display for Text<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0
            .chars()
            .try_for_each(|c| if "<>&\"'".contains(c) { write!(f, "&#{};", u32::from(c)) } else { write!(f, "{c}") })
    }
}

/// The page.
pub struct Report<'a>(pub &'a Verdict);

impl Display for Report<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Report(verdict) = self;
        let (headline, class) = (verdict.headline(), if verdict.is_good() { "good" } else { "bad" });
        writeln!(
            f,
            "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>"
        )?;
        writeln!(
            f,
            "<title>{} · quorate-torture</title><style>{}</style>",
            Text(&headline),
            include_str!("style.css")
        )?;
        writeln!(
            f,
            "<header class={class}><h1>{}</h1><p>{}, judged by {}.",
            Text(&headline),
            verdict.run_size(),
            verdict.metadata.model
        )?;
        verdict.caveat().map_or(Ok(()), |caveat| writeln!(f, "<p>{}", Text(&caveat)))?;
        writeln!(f, "<p><code>{}</code></header>", Text(&verdict.metadata.command))?;
        for problem in &verdict.metadata.problems {
            writeln!(f, "<article><pre class=bad>{}</pre></article>", Text(problem))?;
        }
        workloads(f, verdict)?;
        writeln!(f, "<h2>Timeline</h2>")?;
        chart::timeline(f, verdict)?;
        for workload_result in
            verdict.workloads.iter().filter(|workload_result| !workload_result.anomalies.0.is_empty())
        {
            writeln!(f, "<h2>Anomalies in {}</h2>", workload_result.name)?;
            workload_result.anomalies.0.iter().try_for_each(|found| anomaly(f, workload_result, found))?;
        }
        faults(f, verdict)?;
        let errors = verdict.errors.iter().map(|(state, (count, text))| {
            [Text(state.as_deref().unwrap_or("none")).to_string(), count.to_string(), Text(text).to_string()]
        });
        table(f, "Why operations failed", ["SQLSTATE", "#times", "the first of them"], errors)
    }
}

/// Writes a table, or nothing if it has no rows. A heading that begins with `#` marks a numeric column.
fn table<const N: usize>(
    f: &mut Formatter<'_>,
    title: &str,
    heads: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> fmt::Result {
    let mut rows = rows.map(|row| ("td", row)).peekable();
    if rows.peek().is_none() {
        return Ok(());
    }
    write!(f, "<h2>{title}</h2><div class=wide><table>")?;
    for (tag, row) in [("th", heads.map(|head| head.replace('#', "")))].into_iter().chain(rows) {
        write!(f, "\n<tr>")?;
        for (cell, head) in row.iter().zip(heads) {
            write!(f, "<{tag}{}>{cell}", if head.starts_with('#') { " class=number" } else { "" })?;
        }
    }
    writeln!(f, "</table></div>")
}

fn workloads(f: &mut Formatter<'_>, verdict: &Verdict) -> fmt::Result {
    let rows = verdict.workloads.iter().map(|WorkloadResult { name, counts, anomalies, .. }| {
        let links: Vec<String> =
            anomalies.0.iter().map(|found| format!("<a href='#{name}-{0}'>{0}</a>", Text(&found.name))).collect();
        let [ok, refused, unknown] = counts.map(|count| count.to_string());
        [(*name).to_owned(), ok, refused, unknown, if links.is_empty() { "none".to_owned() } else { links.join(", ") }]
    });
    table(f, "Workloads", ["name", "#ok", "#refused", "#unknown", "anomalies"], rows)
}

fn faults(f: &mut Formatter<'_>, verdict: &Verdict) -> fmt::Result {
    let time = |time: u64| format!("{:.1} s", seconds(time));
    let rows = verdict.episodes().map(|(episode, impact)| {
        [
            time(episode.begin),
            format!("{} <small>{}</small>", Text(&episode.name), Text(&episode.detail)),
            time(episode.end.saturating_sub(episode.begin)),
            episode.recovered.map_or("never".to_owned(), |at| time(at.saturating_sub(episode.end))),
            time(impact.longest_full_outage),
            time(impact.longest_gateway_outage),
            impact.unknown.to_string(),
        ]
    });
    let heads = [
        "#at",
        "fault",
        "#lasted",
        "#healing<br>took",
        "#no gateway<br>served for",
        "#one did not<br>serve for",
        "#unknown<br>outcomes",
    ];
    table(f, "How long each fault was felt", heads, rows)
}

fn anomaly(f: &mut Formatter<'_>, workload_result: &WorkloadResult, anomaly: &Anomaly) -> fmt::Result {
    writeln!(
        f,
        "<article id='{0}-{1}'><h3 class=bad>{1}</h3><p>{2}</p>",
        workload_result.name,
        Text(&anomaly.name),
        Text(&anomaly.text)
    )?;
    let records: Vec<_> = anomaly.operations.iter().map(|at| &workload_result.shown[at]).collect();
    chart::overlap(f, &records)?;
    for (step, (record, at)) in records.iter().zip(&anomaly.operations).enumerate() {
        let (client, gateway, outcome) = (record.client, record.gateway, OUTCOMES[record.operation.outcome as usize]);
        writeln!(f, "<p><b>T{}</b> <code>{}</code></p>", step + 1, Text(&summary(record)))?;
        write!(
            f,
            "<details><summary>{outcome}; client {client} at gateway {gateway}; line {} of {}.jsonl</summary>",
            at + 1,
            workload_result.name
        )?;
        let error = record.error.as_ref().map(|error| format!("\n-- {error}")).unwrap_or_default();
        writeln!(f, "<pre>{};{}</pre></details>", Text(&record.statements.join(";\n")), Text(&error))?;
        if let Some(reason) = anomaly.reasons.get(step) {
            writeln!(f, "<p class=reason>T{} → T{} · {}</p>", step + 1, (step + 1) % records.len() + 1, Text(reason))?;
        }
    }
    writeln!(f, "</article>")
}
