"""The command line of `make schedules`."""

import argparse
import contextlib
import itertools
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from harness import servers
from harness.ports import Ports
from harness.process import HarnessError, exit_on_signals
from harness.servers import Database

from . import known, script
from .comparison import Comparison
from .reference import Reference
from .stage import Stage
from .sweep import PATIENT, Sweep
from .verdict import Verdict

KNOWN = Path(__file__).with_name("known_differences.txt")
DATABASE = "schedules"
INSTANCES = (1, 2, 3)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/schedules/run",
        description="Runs generated schedules of concurrent sessions on PostgreSQL and Quorate, and compares which "
        f"steps wait, their results and the final rows. A difference that is not in {KNOWN.name} fails the run.",
    )
    tested = parser.add_mutually_exclusive_group(required=True)
    tested.add_argument("--quorate", type=Path, metavar="BINARY", help="quorate-admin must be in the same folder")
    tested.add_argument("--self-test", action="store_true", help="compare PostgreSQL with itself under other plans")
    parser.add_argument("--seed", type=int, default=1, metavar="N", help="the first seed (default: 1)")
    parser.add_argument("--seeds", type=int, default=300, metavar="N", help="one schedule each (default: 300)")
    parser.add_argument("--shrink", type=int, default=10, metavar="N", help="differences to shrink (default: 10)")
    parser.add_argument("--shrink-known", action="store_true", help="print and shrink known differences too")
    parser.add_argument("--update", action="store_true", help=f"record the differences in {KNOWN.name}")
    parser.add_argument("--replay", type=Path, nargs="+", metavar="FILE", help="run printed scripts instead of seeds")
    parser.add_argument("--base-port", type=int, metavar="N", help="search for free ports from here (default: random)")
    arguments = parser.parse_args()
    if arguments.update and (arguments.self_test or arguments.replay):
        parser.error("--update cannot be combined with --self-test or --replay")
    return arguments


@contextlib.contextmanager
def postgres_stage(ports: Ports) -> Iterator[Stage]:
    with servers.postgres(ports) as server, contextlib.closing(Stage([server.maintenance])) as stage:
        stage.configure("deadlock_timeout = '20ms'")
        yield stage


@contextlib.contextmanager
def quorate_stage(binary: Path, ports: Ports) -> Iterator[Stage]:
    with servers.quorate(binary, ports, instances=len(INSTANCES), replica_sets=3) as grid, grid.database(DATABASE):
        gateways = [Database(grid.sql_port(instance), DATABASE) for instance in INSTANCES]
        leaders = itertools.cycle(INSTANCES)
        with contextlib.closing(Stage(gateways, lambda: grid.move_leaders(DATABASE, next(leaders)))) as stage:
            yield stage


def replay(comparison: Comparison, scripts: dict[Path, script.Schedule]) -> bool:
    passes = True
    for path, schedule in scripts.items():
        outcome = comparison.run(schedule, PATIENT)
        if isinstance(outcome, Verdict):
            print(f"-- {path}: {outcome.value}\n")
        else:
            print(f"-- {path}. {outcome.kind}\n{outcome.script()}\n")
            passes = False
    return passes


def run_seeds(comparison: Comparison, arguments: argparse.Namespace) -> bool:
    signatures = {} if arguments.self_test else known.read(KNOWN)
    sweep = Sweep(comparison.run, signatures, arguments.shrink, shrinks_known=arguments.shrink_known)
    start = time.monotonic()
    try:
        for seed in range(arguments.seed, arguments.seed + arguments.seeds):
            try:
                sweep.run(seed)
            except HarnessError as error:
                raise HarnessError(f"seed {seed}: {error}") from error
    finally:
        print(f"{sweep.summary()}\nThe run took {time.monotonic() - start:.0f} s.")
        if arguments.update:
            known.write(KNOWN, sweep.signatures)
    return arguments.update or not sweep.new


def main() -> int:
    arguments = parse_arguments()
    exit_on_signals()
    scripts = {path: script.parse(path.read_text()) for path in arguments.replay or ()}
    ports = Ports(arguments.base_port)
    with (
        postgres_stage(ports) as postgres,
        postgres_stage(ports) if arguments.self_test else quorate_stage(arguments.quorate, ports) as tested,
    ):
        if arguments.self_test:
            tested.configure("enable_seqscan = off")
            tested.configure("enable_nestloop = off")
        comparison = Comparison(Reference(postgres), tested)
        return 0 if (replay(comparison, scripts) if scripts else run_seeds(comparison, arguments)) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (HarnessError, OSError) as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
