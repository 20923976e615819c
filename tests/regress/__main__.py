"""The command line of `make regress`."""

import argparse
import contextlib
import queue
import sys
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import servers
from harness.cache import CACHE
from harness.ports import Ports
from harness.process import HarnessError, exit_on_signals

from . import baseline, corpus, report
from .compare import Judgement, Verdict, judge
from .replay import Servers, replay

EQUAL = Path(__file__).with_name("equal.txt")
# Most of a file's time is spent waiting for Quorate to create and destroy its database.
WORKERS = 4


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/regress/run",
        description="Runs PostgreSQL's regression files on PostgreSQL and Quorate, and compares the answers.",
        epilog=f"Files: {', '.join(corpus.FILES)}.",
    )
    parser.add_argument("files", nargs="*", metavar="FILE", help="default: all")
    target = parser.add_mutually_exclusive_group()
    target.add_argument("--update", action="store_true", help="rewrite equal.txt for the selected files")
    target.add_argument(
        "--postgres", action="store_true", help="prove the comparison: PostgreSQL replaces Quorate and must be equal"
    )
    parser.add_argument("--quorate", type=Path, metavar="BINARY", help="quorate-admin must be in the same folder")
    parser.add_argument("--base-port", type=int, metavar="N", help="search for free ports from here (default: random)")
    parser.add_argument("--report", type=Path, default=CACHE / "reports/regress", help="folder for the report")
    arguments = parser.parse_args()
    if unknown := sorted(set(arguments.files) - set(corpus.FILES)):
        parser.error(f"unknown file {', '.join(unknown)}; --help lists the files")
    if not arguments.postgres and not arguments.quorate:
        parser.error("give --quorate BINARY or --postgres")
    return arguments


def start_servers(arguments: argparse.Namespace, ports: Ports, cleanup: contextlib.ExitStack) -> Servers:
    # With one replica set, the order of unsorted rows is the same in every run.
    tested = (
        servers.postgres(ports)
        if arguments.postgres
        else servers.quorate(arguments.quorate, ports, instances=1, replica_sets=1)
    )
    return Servers(
        quorate=cleanup.enter_context(tested),
        reference=cleanup.enter_context(servers.postgres(ports)),
        mirror=cleanup.enter_context(servers.postgres(ports)),
    )


def run_files(files: Sequence[corpus.RegressionFile], arguments: argparse.Namespace) -> dict[str, list[Judgement]]:
    """Prints the table while the files run. Each worker has its own servers, because roles are server-wide."""
    run_started = time.monotonic()
    idle: queue.SimpleQueue[Servers] = queue.SimpleQueue()

    def run_file(file: corpus.RegressionFile) -> tuple[list[Judgement], float]:
        borrowed, started = idle.get(), time.monotonic()
        try:
            return list(judge(file, replay(file, borrowed))), time.monotonic() - started
        except HarnessError as error:
            raise HarnessError(f"{file.name}.sql: {error}") from None
        finally:
            idle.put(borrowed)

    judgements = {}
    ports, workers = Ports(arguments.base_port), min(WORKERS, len(files))
    with contextlib.ExitStack() as cleanup:
        for _ in range(workers):
            idle.put(start_servers(arguments, ports, cleanup))
        pool = ThreadPoolExecutor(workers)
        cleanup.callback(pool.shutdown, cancel_futures=True)
        print(report.table_header())
        for file, (judged, seconds) in zip(files, pool.map(run_file, files), strict=True):
            judgements[file.name] = judged
            print(report.table_row(file.name, judged, seconds), flush=True)
    everything = [judgement for file in judgements.values() for judgement in file]
    print(report.table_row("total", everything, time.monotonic() - run_started))
    return judgements


def print_changes(
    listed: Mapping[str, baseline.Entry],
    current: Mapping[str, baseline.Entry],
    judgements: Mapping[str, Sequence[Judgement]],
) -> bool:
    """Prints how this run differs from equal.txt. Returns whether the run passes."""
    passes = True
    for name, entry in current.items():
        if name not in listed or listed[name].digest != entry.digest:
            print(f"NOT CHECKED: equal.txt has no entry for this version of {name}.sql; run with --update.")
            passes = False
            continue
        if gained := entry.equal - listed[name].equal:
            print(f"Newly equal in {name} (record with --update): {baseline.format_ranges(gained)}")
        if lost := listed[name].equal - entry.equal:
            print(f"REGRESSION in {name}: {baseline.format_ranges(lost)}")
            for judgement in [it for it in judgements[name] if it.number in lost][:5]:
                print(report.describe(name, judgement))
            passes = False
    return passes


def main() -> int:
    arguments = parse_arguments()
    exit_on_signals()
    folder = corpus.download()
    files = [corpus.load(folder, name) for name in corpus.FILES if name in (arguments.files or corpus.FILES)]
    judgements = run_files(files, arguments)
    report.write(arguments.report, judgements)
    print(f"\nThe different answers are in {arguments.report / 'different.txt'}, the other verdicts beside it.")
    if arguments.postgres:
        return 0 if all(it.verdict == Verdict.EQUAL for file in judgements.values() for it in file) else 1

    current = {
        file.name: baseline.Entry(
            file.digest, frozenset(it.number for it in judgements[file.name] if it.verdict == Verdict.EQUAL)
        )
        for file in files
    }
    listed = baseline.read(EQUAL)
    passes = print_changes(listed, current, judgements)
    if arguments.update:
        baseline.write(EQUAL, {name: entry for name, entry in (listed | current).items() if name in corpus.FILES})
        print(f"Wrote {EQUAL}.")
    return 0 if passes or arguments.update else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except HarnessError as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
