"""Runs the benchmarks of bench/RESULTS.md on one build, on the default layout and a hashed one, and writes that page.

It takes about 75 minutes on two cores, and far less with --short. The machine should be otherwise idle.

The output of each finished run is kept in a folder that is named after the binary's checksum. After an interruption or
a failure, the same command continues with the missing runs. To repeat a run, delete its file. The page is written only
when no run is missing. Only the sections that were run are replaced. The others, such as the one on build time, are
measured separately and are kept.
"""

import argparse
import datetime
import hashlib
import os
import re
import subprocess
import textwrap
import time
from dataclasses import dataclass
from pathlib import Path

import peers
import servers
from harness.cache import CACHE
from harness.servers import postgres_binaries
from peers import BenchmarkError

BENCH = Path(__file__).parent.parent
PAGE = BENCH / "RESULTS.md"
# The options for each layout. The default is what dbCreate makes on three instances.
LAYOUTS = {"Default": "--placement auto --replica-sets 1", "Hashed": "--placement hash --replica-sets 3"}

INTRODUCTION = """
`make bench NAME=results` writes the sections that begin with a command, from one run of one build. The sections that
begin with a version were measured separately, on a build from the development of that release.
[Performance](../docs/internals/performance.md) explains the results and lists the benchmark tools.

**Method.** The clients and all servers share one machine, and fsync is on. Unless a section says otherwise, Quorate
runs three instances with three copies of each row, and PostgreSQL runs with two standbys and waits for one of them.
For pgbench, the ORM-style queries, TPC-H, TPC-C and online schema changes, each server has a cache of 512 MiB.
Elsewhere Quorate has a `memory_limit` of 512 MiB, with a 64 MiB block cache.

Absolute figures vary by up to a factor of two between runs, and ratios by 20% or more, so compare figures only within a
table. A *ratio* is Quorate's figure divided by the other system's. *CPU* is the CPU time of all server processes, in
milliseconds per transaction. *PG* is PostgreSQL.

**Layouts.** *Default* is what `dbCreate` makes without options: one replica set, with the tables at
[home](../docs/sql/schema.md#home-placement). *Hashed* spreads every table over three replica sets, and applies to the
sections that name no layout. The command under a heading repeats that benchmark with the first layout.
"""


@dataclass(frozen=True)
class Benchmark:
    """A script of bench/, and the part of its output that becomes a section.

    The section shows the script's first table that has all `keys` and `columns`. `keys` name a row, and `columns` are
    repeated for each layout. Both map patterns for the script's headings to the page's. `summary` is a pattern for
    the parts of the output that are listed below the table.
    """

    name: str
    title: str
    method: str
    keys: dict[str, str]
    columns: dict[str, str]
    minutes: int
    options: str
    short_options: str
    layouts: tuple[tuple[str, str], ...] = tuple(LAYOUTS.items())
    summary: str | None = None


def unchanged(*headings: str) -> dict[str, str]:
    return {it: it for it in headings}


GEOMETRIC_MEAN = r"Geometric mean of \d+ ratios: [\d.]+"
LATENCIES = {"PostgreSQL ms": "PostgreSQL ms", "Quorate ms": "ms", "Ratio": "ratio"}
BENCHMARKS = (
    Benchmark(
        "run",
        "pgbench and key-value loads",
        "Transactions per second with prepared statements, as medians of alternating runs. Quorate runs at "
        "SERIALIZABLE, and PostgreSQL at READ COMMITTED. `upsert` and `get` write and read one value by its key, and "
        "`read_write` is sysbench's. The clients use one gateway, or are spread over all. PostgreSQL's clients always "
        "use the primary.",
        {"workload": "Workload", "clients": "Clients", "gateway": "Gateways"},
        unchanged("tps", "ratio", "p99 ms", "failed")
        | {"PostgreSQL after p99 ms": "PG p99 ms", "ratio after PostgreSQL": "CPU ratio"},
        minutes=25,
        options="--workloads select-only,simple-update,tpcb-like,upsert,get,read_write --reps 3 --seconds 3",
        short_options="--workloads select-only --clients 8 --gateways one --short --quiet-wait 0",
    ),
    Benchmark(
        "forum",
        "ORM-style queries",
        "The median latency of one client at READ COMMITTED, on a forum schema. Quorate gets no ANALYZE, and writes "
        "are rolled back. The last two statements read whole tables, and are not in the mean.",
        unchanged("Statement"),
        LATENCIES,
        minutes=5,
        options="--scale 10",
        short_options="--scale 1 --seconds 0.1 --settle 0",
        summary=GEOMETRIC_MEAN,
    ),
    Benchmark(
        "tpch",
        "TPC-H",
        "The best time of one client, with primary keys and an index on `l_partkey`. Quorate gets no ANALYZE. The "
        "answers of both servers are equal. `count` counts `lineitem`, and is in neither the total nor the mean. "
        "These are not official TPC-H results.",
        unchanged("Query"),
        LATENCIES,
        minutes=3,
        options="--scale 0.1 --runs 3",
        short_options="--scale 0.01 --runs 1 --settle 0",
        summary=GEOMETRIC_MEAN,
    ),
    Benchmark(
        "tpcc",
        "TPC-C",
        "The unmodified schema with two warehouses, a tenth of the rows and eight clients, at READ COMMITTED and "
        "without think time or foreign keys. The clients use all gateways, or one. The consistency checks "
        "pass on both servers. These are not official TPC-C results.",
        unchanged("Server"),
        {"tps": "tps", "Ratio": "ratio", "Log entries a transaction": "log entries per transaction"},
        minutes=5,
        options="--percent 10 --rounds 4 --seconds 6",
        short_options="--percent 1 --rounds 1 --seconds 1 --warm-up 1",
        layouts=(*LAYOUTS.items(), ("Default, one gateway", f"{LAYOUTS['Default']} --one-gateway")),
    ),
    Benchmark(
        "neighbours",
        "Bulk operations",
        "One session works on many short rows. Four other clients attempt 200 single-row transactions per second, in "
        "the same table and another. Their latencies are recorded until the background cleanup ends. A SQLSTATE in "
        "brackets marks a statement that failed, as `string_agg` must.",
        {"server": "Server", "one session does": "The session runs"},
        {"seconds": "seconds", "of all": "others' p99 ms", "longest": "others' maximum ms", "their errors": "errors"},
        minutes=10,
        options="--rows 1000000 --lines 9",
        short_options="--rows 10000 --lines 2 --undisturbed 4",
    ),
    Benchmark(
        "catalog",
        "Catalog size",
        "The median latency of `CREATE TABLE`, and of two queries for the columns of one table, beside few and beside "
        "many other tables.",
        unchanged("Operation", "Server"),
        {r"\d\d tables, ms": "ms beside few", r"\d{3,} tables, ms": "ms beside many"},
        minutes=3,
        options="--few 10 --many 5000",
        short_options="--few 10 --many 100 --seconds 0.2 --settle 0",
    ),
    Benchmark(
        "round-trips",
        "Round trips",
        "The sequential round trips between instances for one client. A count is the median latency that a delay "
        "adds, divided by that delay. The simulation pins the "
        "[exact counts](../docs/internals/request-paths.md#round-trips).",
        {"Round trips": "Statement"},
        unchanged("SERIALIZABLE", "READ COMMITTED"),
        minutes=2,
        options="--only trips --runs 21",
        short_options="--only trips --runs 1",
    ),
    Benchmark(
        "scaling",
        "Cost in larger grids",
        "The CPU time of all instances, and the messages between them, for one transaction at READ COMMITTED. In both "
        "layouts, each grid has one replica set per instance. One client at a time uses the instances in turn, so "
        "transactions share no messages. The cost of the idle grid is subtracted.",
        unchanged("CPU time, messages"),
        {r"\d+ instances": r"\g<0>"},
        minutes=5,
        options="--instances 3 6 12",
        short_options="--instances 3 --seconds 0.5",
        layouts=(("At home", "--placement auto"), ("Hashed", "--placement hash")),
    ),
    Benchmark(
        "scale-out",
        "Scale-out",
        "CPU time and messages per transaction, with the tables at home → after the advisor has moved them → after "
        "the slot moves that it proposes. Data and clients grow with the instances. On separate hosts, the busiest "
        "instance limits the throughput, so the ratio of its CPU times is a "
        "[projected speedup](../docs/operating/scaling.md#projected-speedup).",
        unchanged("Workload", "Instances"),
        unchanged("Busiest, ms", "All, ms", "Messages", "Slowest in moves, ms"),
        minutes=12,
        options="--instances 3 12 --seconds 15",
        short_options="--instances 3 --seconds 1 --workloads tenant-column",
        layouts=(("", ""),),
        summary=r"(?m)^.*projected speedup.*?: [\d.]+",
    ),
    Benchmark(
        "vectors",
        "Vector search",
        "The ten nearest rows without an index, on one instance and on PostgreSQL 18 with pgvector 0.8. Both find the "
        "same rows.",
        unchanged("Distance"),
        unchanged("pgvector, CPU ms", "Quorate, CPU ms", "Ratio"),
        minutes=3,
        options="--rows 100000 --dimensions 384",
        short_options="--rows 10000 --dimensions 64",
        layouts=(("", ""),),
    ),
)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/results", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [it.name for it in BENCHMARKS]
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="quorate-admin must be next to it")
    parser.add_argument("--tpch-rows", metavar="PROGRAM", help="the row generator, which make bench-results builds")
    parser.add_argument("--commit", help="the binary's source, if that is not this clone")
    parser.add_argument("--short", action="store_true", help="check with tiny runs; the page stays among their files")
    parser.add_argument("--skip", nargs="+", choices=names, default=[], help="keep the page's figures for these")
    parser.add_argument("--runs", type=Path, default=CACHE / "results", metavar="DIR", help="default: %(default)s")
    arguments = parser.parse_args()
    if not arguments.tpch_rows and "tpch" not in arguments.skip:
        parser.error("tpch needs --tpch-rows; use make bench NAME=results, which builds that program")
    return arguments


def describe_setup(arguments: argparse.Namespace) -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    commit = arguments.commit or servers.run(["git", "describe", "--always", "--dirty", "--exclude=*"], cwd=BENCH)
    postgres = servers.run([postgres_binaries() / "postgres", "--version"]).split()[2]
    return (
        f"**Setup.** `{servers.run([arguments.quorate, '--version']).strip()}` at commit {commit.strip()}, beside "
        f"PostgreSQL {postgres}, on {datetime.date.today()}. The machine has {len(os.sched_getaffinity(0))} cores "
        f"({model[1] if model else os.uname().machine}) and {memory:.0f} GiB of memory."
    )


def read_table(benchmark: Benchmark, output: str) -> list[list[str]]:
    """Returns the headings and rows that the page takes from one run."""
    wanted = benchmark.keys | benchmark.columns
    for text in re.findall(r"(?m)(?:^\|.*\n)+", output):
        headings, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in text.splitlines())
        # A repeated heading is identified by the one before it.
        headings = [f"{it} after {headings[n - 1]}" if it in headings[:n] else it for n, it in enumerate(headings)]
        matches = [[match for it in headings if (match := re.fullmatch(key, it))] for key in wanted]
        if all(matches) and rows:
            found = [(it, name) for some, name in zip(matches, wanted.values(), strict=True) for it in some]
            table = [[row[headings.index(it[0])].removesuffix(" (no target)") for it, _ in found] for row in rows]
            return [[it.expand(name) for it, name in found], *table]
    raise BenchmarkError(f"bench/{benchmark.name} printed no table with the columns {', '.join(wanted)}")


def run(benchmark: Benchmark, options: list[str], path: Path) -> None:
    """Creates `path` only if the run has a result."""
    partial = path.with_suffix(".partial")
    command = [str(BENCH / benchmark.name), *options]
    with partial.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as script:
        try:
            status = script.wait()
        except SystemExit:
            # A signal to this process alone must also stop the script's servers.
            script.terminate()
            raise
    output = partial.read_text()
    # Status 1 also stands for a missed target, which is a result.
    if status not in (0, 1) or re.search("FAILED|Traceback", output):
        raise BenchmarkError(f"bench/{benchmark.name} failed")
    read_table(benchmark, output)
    partial.rename(path)


def wrap(paragraph: str) -> str:
    return textwrap.fill(paragraph, 120, break_long_words=False, break_on_hyphens=False)


def section(benchmark: Benchmark, options: str, outputs: list[str]) -> str:
    """Puts the tables of the layouts side by side."""
    keys, tables = len(benchmark.keys), [read_table(benchmark, it) for it in outputs]
    lines = [row[:keys] for row in tables[0]]
    for (layout, _), table in zip(benchmark.layouts, tables, strict=True):
        if [row[:keys] for row in table] != [row[:keys] for row in lines]:
            raise BenchmarkError(f"the runs of bench/{benchmark.name} have different rows; delete their files")
        if layout:
            table[0][keys] = f"{layout}: {table[0][keys]}"
        lines = [line + row[keys:] for line, row in zip(lines, table, strict=True)]
    heading, *rows = (f"| {' | '.join(line)} |" for line in lines)
    rule = "|" + "---|" * keys + "--:|" * (len(lines[0]) - keys)
    options = f"{options} {benchmark.layouts[0][1]}".strip()
    command = f'`make bench NAME={benchmark.name} ARGS="{options}"`'
    summary = [
        f"- {it} ({layout.lower()})" if layout else f"- {it}"
        for (layout, _), output in zip(benchmark.layouts, outputs, strict=True)
        for it in (re.findall(benchmark.summary, output) if benchmark.summary else [])
    ]
    method = wrap(f"{command}. {benchmark.method}")
    return "\n".join([f"## {benchmark.title}", "", method, "", heading, rule, *rows, "", *summary])


def replace_sections(page: str, sections: list[str]) -> list[str]:
    """Returns the sections of `page`, with those of the same titles replaced. The manual links to the others too."""
    by_title = {it.partition("\n")[0]: it.strip() for it in (*re.split(r"(?m)^(?=## )", page)[1:], *sections)}
    return list(by_title.values())


def main() -> bool:
    arguments = parse_arguments()
    checksum = hashlib.sha256(Path(servers.optimized(arguments.quorate)).read_bytes()).hexdigest()[:12]
    folder = arguments.runs / (f"{checksum}-short" if arguments.short else checksum)
    folder.mkdir(parents=True, exist_ok=True)
    if not (setup := folder / "setup.txt").exists():
        setup.write_text(describe_setup(arguments))
    selected = [it for it in BENCHMARKS if it.name not in arguments.skip]
    options = {it.name: it.short_options if arguments.short else it.options for it in selected}
    paths = {it.name: [folder / f"{it.name}-{n + 1}.txt" for n in range(len(it.layouts))] for it in selected}
    missing = [
        (it, layout, path)
        for it in selected
        for (_, layout), path in zip(it.layouts, paths[it.name], strict=True)
        if not path.exists()
    ]
    minutes = sum((0.8 if arguments.short else it.minutes) / len(it.layouts) for it, _, _ in missing)
    print(f"{len(missing)} runs remain: about {minutes:.0f} minutes. Their output goes to {folder}", flush=True)
    failed = 0
    for benchmark, layout, path in missing:
        words, start = f"{options[benchmark.name]} {layout}".split(), time.monotonic()
        print(f"bench/{benchmark.name} {' '.join(words)}", end=" … ", flush=True)
        generator = ["--tpch-rows", arguments.tpch_rows] if benchmark.name == "tpch" else []
        try:
            run(benchmark, ["--quorate", arguments.quorate, *generator, *words], path)
            print(f"{time.monotonic() - start:.0f} s", flush=True)
        except BenchmarkError as error:
            print(f"{error}: see {path.with_suffix('.partial')}", flush=True)
            failed += 1
    if failed:
        raise BenchmarkError(f"{failed} runs failed. Repeat the command to retry them, or --skip them")
    sections = [section(it, options[it.name], [path.read_text() for path in paths[it.name]]) for it in selected]
    sections = replace_sections(PAGE.read_text(), sections)
    parts = ["# Benchmark results", INTRODUCTION.strip(), wrap(setup.read_text()), *sections]
    page = folder / PAGE.name if arguments.short else PAGE
    page.write_text("\n\n".join(parts).rstrip() + "\n")
    print(f"Wrote {page}")
    return True


if __name__ == "__main__":
    peers.run(main)
