//! The SVG charts of a report: stacked lanes over one time axis. Their size does not grow with the number of
//! operations.

use std::fmt::{self, Formatter, Write as _};
use std::ops::Range;

use super::{OUTCOMES, Text};
use crate::history::{Operation, Outcome, Record, seconds};
use crate::verdict::Verdict;

/// Room for labels, and for time.
const LEFT: f64 = 90.0;
const WIDTH: f64 = 900.0;
/// Heights of a lane and of a plot.
const LANE: f64 = 18.0;
const PLOT: f64 = 110.0;
/// Operations are counted in this many time buckets.
const BUCKETS: u64 = 225;

/// A picture that grows downwards.
struct Chart {
    time: Range<u64>,
    /// The position of the last lane.
    lane: Range<f64>,
    drawn: String,
}

/// The least of 1, 2, 5, 10, 20 … and their tenths that is not below `least`.
fn round_up(least: f64) -> f64 {
    let power = 10_f64.powf(least.log10().floor());
    [1.0, 2.0, 5.0].map(|digit| digit * power).into_iter().find(|step| *step >= least).unwrap_or(10.0 * power)
}

impl Chart {
    fn new(from: u64, until: u64) -> Chart {
        Chart { time: from..until.max(from.saturating_add(1_000_000)), lane: 0.0..0.0, drawn: String::new() }
    }

    fn x(&self, time: u64) -> f64 {
        LEFT + WIDTH * (time.clamp(self.time.start, self.time.end) - self.time.start) as f64
            / (self.time.end - self.time.start) as f64
    }

    /// `share` is 0 at the foot of the lane and 1 at its top.
    fn y(&self, share: f64) -> f64 {
        self.lane.end - share.clamp(0.0, 1.0) * (self.lane.end - self.lane.start)
    }

    fn label(&mut self, share: f64, text: &str) -> fmt::Result {
        write!(self.drawn, "<text class=label x={} y={:.1}>{text}</text>", LEFT - 8.0, self.y(share))
    }

    fn lane(&mut self, name: &str) -> fmt::Result {
        self.lane = self.lane.end + 4.0..self.lane.end + 4.0 + LANE;
        self.label(0.5, name)
    }

    /// A high lane with evenly spaced marks, from the foot up.
    fn plot(&mut self, title: &str, marks: &[impl AsRef<str>]) -> fmt::Result {
        write!(self.drawn, "<text class=inside x={LEFT} y={}>{title}</text>", self.lane.end + 22.0)?;
        self.lane = self.lane.end + 34.0..self.lane.end + 34.0 + PLOT;
        for (at, mark) in marks.iter().enumerate() {
            let share = at as f64 / (marks.len() - 1) as f64;
            self.label(share, mark.as_ref())?;
            write!(self.drawn, "<line x1={LEFT} x2={} y1={1:.1} y2={1:.1} />", LEFT + WIDTH, self.y(share))?;
        }
        Ok(())
    }

    fn place(&self, time: &Range<u64>, shares: Range<f64>) -> String {
        let (x, y) = (self.x(time.start), self.y(shares.end));
        format!("x={x:.1} y={y:.1} width={:.1} height={:.1}", (self.x(time.end) - x).max(2.0), self.y(shares.start) - y)
    }

    fn fill(&mut self, class: &str, time: &Range<u64>, shares: Range<f64>) -> fmt::Result {
        if shares.is_empty() {
            Ok(())
        } else {
            write!(self.drawn, "<rect class={class} {} />", self.place(time, shares))
        }
    }

    /// A bar with a word in it, as far as that fits, and more when it is pointed at.
    fn bar(&mut self, attributes: &str, time: &Range<u64>, word: &str, more: &str) -> fmt::Result {
        write!(self.drawn, "<g {attributes}><title>{}</title><rect {} />", Text(more), self.place(time, 0.0..1.0))?;
        let room = ((self.x(time.end) - self.x(time.start) - 2.0) / 5.8) as usize;
        if room >= word.len().clamp(1, 4) {
            let word: String =
                if room < word.len() { word.chars().take(room - 1).chain(['…']).collect() } else { word.to_owned() };
            write!(
                self.drawn,
                "<text class=inside x={:.1} y={}>{}</text>",
                self.x(time.start) + 2.0,
                self.y(0.5),
                Text(&word)
            )?;
        }
        writeln!(self.drawn, "</g>")
    }

    /// Draws a curve, with a gap wherever there is no value.
    fn curve(&mut self, class: &str, points: impl Iterator<Item = (u64, Option<f64>)>) -> fmt::Result {
        let (mut path, mut pen) = (String::new(), 'M');
        for (time, share) in points {
            if let Some(share) = share {
                write!(path, "{pen}{:.1} {:.1}h0", self.x(time), self.y(share))?;
            }
            pen = if share.is_some() { 'L' } else { 'M' };
        }
        writeln!(self.drawn, "<path class={class} d='{path}' />")
    }

    /// The `shaded` times are drawn behind all lanes.
    fn show(mut self, f: &mut Formatter<'_>, name: &str, shaded: impl Iterator<Item = Range<u64>>) -> fmt::Result {
        self.lane.start = 4.0;
        write!(
            f,
            "<div class=wide><svg role=img aria-label='{name}' viewBox='0 0 {} {}'>",
            LEFT + WIDTH + 30.0,
            self.lane.end + 26.0
        )?;
        for time in shaded {
            write!(f, "<rect class=shade {} />", self.place(&time, 0.0..1.0))?;
        }
        let step = (round_up((self.time.end - self.time.start) as f64 / 12.0) as u64).max(1);
        for time in (self.time.start.div_ceil(step)..=self.time.end / step).map(|count| count * step) {
            write!(f, "<text class=tick x={:.1} y={}>{} s</text>", self.x(time), self.lane.end + 14.0, seconds(time))?;
        }
        writeln!(f, "{}</svg></div>", self.drawn)
    }
}

/// When the operations of an anomaly ran.
pub(super) fn overlap<T>(f: &mut Formatter<'_>, records: &[&Record<T>]) -> fmt::Result {
    let operations = || records.iter().map(|record| &record.operation);
    let mut chart = Chart::new(
        operations().map(|done| done.begin).min().unwrap_or(0),
        operations().map(|done| done.end).max().unwrap_or(0),
    );
    for (done, number) in operations().zip(1..) {
        chart.lane(&format!("T{number}"))?;
        chart.fill(OUTCOMES[done.outcome as usize], &(done.begin..done.end), 0.2..0.8)?;
    }
    chart.show(f, "When the operations ran", std::iter::empty())
}

/// A stretch of time, and the operations that ended in it.
type Bucket<'a> = (Range<u64>, &'a [Operation<usize>]);

/// Faults, leaders, operations, rate and latency.
pub(super) fn timeline(f: &mut Formatter<'_>, verdict: &Verdict) -> fmt::Result {
    let mut chart = Chart::new(0, verdict.metadata.end);
    let (length, before) =
        (chart.time.end / BUCKETS, |time| verdict.operations.partition_point(|done| done.end < time));
    let bucket = |from| (from..from + length, &verdict.operations[before(from)..before(from + length)]);
    let buckets: Vec<Bucket<'_>> = (0..BUCKETS).map(|number| bucket(number * length)).collect();
    events(&mut chart, verdict)?;
    for gateway in verdict.operations.iter().map(|done| done.what).collect::<std::collections::BTreeSet<_>>() {
        chart.lane(&format!("gateway {gateway}"))?;
        for (time, operations) in &buckets {
            let counts = count(operations.iter().filter(|done| done.what == gateway));
            stack(&mut chart, time, counts, counts.iter().sum::<f64>().max(1.0))?;
        }
    }
    let most = round_up(
        buckets.iter().map(|(_, operations)| operations.len()).fold(1, usize::max) as f64 / seconds(length) / 4.0,
    ) * 4.0;
    chart.plot("Operations a second", &[0.0, most / 2.0, most].map(|rate| rate.to_string()))?;
    for (time, operations) in &buckets {
        stack(&mut chart, time, count(operations.iter()), most * seconds(length))?;
    }
    latencies(&mut chart, &buckets)?;
    write!(f, "<p class=note>")?;
    for key in OUTCOMES.into_iter().chain(["fault", "anomaly"]) {
        write!(f, "<span class='key {key}'>{key}</span> ")?;
    }
    writeln!(
        f,
        "<small>A gateway's lane is empty where no operation ended, a set's where no leader was known.</small></p>"
    )?;
    chart.show(f, "Timeline", verdict.metadata.episodes.iter().map(|episode| episode.begin..episode.end))
}

fn events(chart: &mut Chart, verdict: &Verdict) -> fmt::Result {
    let metadata = &verdict.metadata;
    chart.lane("anomalies")?;
    for workload_result in &verdict.workloads {
        for anomaly in &workload_result.anomalies.0 {
            let time = anomaly.operations.iter().map(|at| workload_result.shown[at].operation.end).max().unwrap_or(0);
            chart.bar("class=anomaly", &(time..time), "", &format!("{} in {}", anomaly.name, workload_result.name))?;
        }
    }
    chart.lane("faults")?;
    for episode in &metadata.episodes {
        let until_whole = episode.begin..episode.recovered.unwrap_or(metadata.end);
        chart.bar("class=fault", &until_whole, &episode.name, &format!("{}: {}", episode.name, episode.detail))?;
    }
    for set in 0..metadata.leaders.iter().map(|(_, leaders)| leaders.len()).max().unwrap_or(0) {
        chart.lane(&format!("set {} led by", set + 1))?;
        let mut terms: Vec<_> =
            metadata.leaders.iter().map(|(time, leaders)| (*time, leaders.get(set).copied().flatten())).collect();
        terms.dedup_by_key(|(_, leader)| *leader);
        terms.push((metadata.end, None));
        for pair in terms.windows(2) {
            if let [(from, Some(leader)), (until, _)] = *pair {
                chart.bar(
                    &format!("class=leader style='--instance:{leader}'"),
                    &(from..until),
                    &leader.to_string(),
                    &format!("instance{leader}"),
                )?;
            }
        }
    }
    Ok(())
}

fn count<'a>(operations: impl Iterator<Item = &'a Operation<usize>>) -> [f64; 3] {
    let mut counts = [0.0; 3];
    operations.for_each(|done| counts[done.outcome as usize] += 1.0);
    counts
}

/// Outcomes on top of each other; `full` of them fill the lane.
fn stack(chart: &mut Chart, time: &Range<u64>, counts: [f64; 3], full: f64) -> fmt::Result {
    let mut foot = 0.0;
    for (class, count) in OUTCOMES.into_iter().zip(counts) {
        chart.fill(class, time, foot..foot + count / full)?;
        foot += count / full;
    }
    Ok(())
}

fn latencies(chart: &mut Chart, buckets: &[Bucket<'_>]) -> fmt::Result {
    chart.plot(
        "Latency of acknowledged operations: median and 99th percentile",
        &["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s"],
    )?;
    for (class, percent) in [("slowest", 99), ("ok", 50)] {
        let point = |(time, operations): &Bucket<'_>| {
            let mut taken: Vec<u64> = operations
                .iter()
                .filter(|done| done.outcome == Outcome::Ok)
                .map(|done| done.end.saturating_sub(done.begin))
                .collect();
            taken.sort_unstable();
            (
                time.start.midpoint(time.end),
                taken.get(taken.len() * percent / 100).map(|time| (seconds(*time).log10() + 4.0) / 5.0),
            )
        };
        chart.curve(class, buckets.iter().map(point))?;
    }
    Ok(())
}
