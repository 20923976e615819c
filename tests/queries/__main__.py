"""The command line of `make queries`."""

import argparse
import contextlib
import sys
from pathlib import Path

from harness import servers
from harness.ports import Ports
from harness.process import HarnessError, exit_on_signals

from . import schema
from .comparison import WORK_MEMORIES, Comparison
from .session import Session, SqlError


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/queries/run",
        description="Runs generated queries on PostgreSQL and Quorate, and compares the answers.",
        epilog="On running servers, the tables plain_* and indexed_* are replaced, and stay there after the run. "
        "PostgreSQL's database must have the collation C.",
    )
    tested = parser.add_mutually_exclusive_group(required=True)
    tested.add_argument("--quorate", type=Path, metavar="BINARY", help="quorate-admin must be in the same folder")
    tested.add_argument("--quorate-url", metavar="URL", help="use a running grid")
    tested.add_argument("--self-test", action="store_true", help="compare PostgreSQL with itself under other plans")
    parser.add_argument("--postgres-url", metavar="URL", help="use a running PostgreSQL")
    parser.add_argument("--base-port", type=int, metavar="N", help="search for free ports from here (default: random)")
    parser.add_argument("--instances", type=int, default=1, metavar="N", help="the size of the grid (default: 1)")
    parser.add_argument("--seed", type=int, default=1, metavar="N", help="the first seed (default: 1)")
    parser.add_argument("--seeds", type=int, default=2, metavar="N", help="each has its own data (default: 2)")
    parser.add_argument("--cases", type=int, default=150, metavar="N", help="statements for each seed (default: 150)")
    parser.add_argument("--case", type=int, metavar="N", help="print and run only this case of the first seed")
    parser.add_argument("--memory", choices=WORK_MEMORIES, help="only this work memory (default: both)")
    parser.add_argument("--shrink", type=int, default=10, metavar="N", help="failures to shrink (default: 10)")
    parser.add_argument("--timeout", type=float, default=20, metavar="SECONDS", help="for a statement (default: 20)")
    return parser.parse_args()


def load(url: str, seed: int, *, is_quorate: bool) -> None:
    session = Session(url, 120)
    for variant in schema.VARIANTS:
        session.execute(f"DROP TABLE IF EXISTS {', '.join(schema.table_names(variant))}")
        for statement in schema.create(variant, seed, distributed=is_quorate):
            session.execute(statement)
        # With even seeds, Quorate plans with whatever statistics it gathers by itself.
        if seed % 2 or not is_quorate:
            for table in schema.table_names(variant):
                session.execute(f"ANALYZE {table}")


def main() -> int:
    arguments = parse_arguments()
    exit_on_signals()
    ports = Ports(arguments.base_port)
    with contextlib.ExitStack() as cleanup:
        postgres_url = arguments.postgres_url or cleanup.enter_context(servers.postgres(ports)).maintenance.url
        quorate_url = arguments.quorate_url
        if arguments.quorate:
            grid = servers.quorate(arguments.quorate, ports, instances=arguments.instances, replica_sets=3)
            quorate_url = cleanup.enter_context(cleanup.enter_context(grid).database("queries")).url
        if arguments.self_test:
            tested = {
                method: Session(postgres_url, arguments.timeout, "SET jit = off", f"SET enable_{method} = off")
                for method in ("seqscan", "hashjoin", "hashagg")
            }
        else:
            tested = {
                name: Session(quorate_url, arguments.timeout, f"SET quorate.work_memory = {kilobytes}")
                for name, kilobytes in WORK_MEMORIES.items()
                if arguments.memory in (None, name)
            }
        comparison = Comparison(Session(postgres_url, 2, "SET jit = off"), tested, arguments.shrink)
        single = arguments.case is not None
        try:
            for seed in range(arguments.seed, arguments.seed + (1 if single else arguments.seeds)):
                load(postgres_url, seed, is_quorate=False)
                if quorate_url:
                    load(quorate_url, seed, is_quorate=True)
                for case in [arguments.case] if single else range(1, arguments.cases + 1):
                    comparison.run(seed, case, verbose=single)
        finally:
            passes = comparison.summarize()
    return 0 if passes else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (HarnessError, SqlError) as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
