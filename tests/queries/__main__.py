"""The command line of `make queries`."""

import argparse

from . import command, schema
from .comparison import MODES, Comparison
from .session import Session


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/queries/run",
        description="Runs generated queries on PostgreSQL and Quorate, and compares the answers.",
        epilog="On running servers, the tables plain_* and indexed_* are replaced, and stay there after the run. "
        "PostgreSQL's database must have the collation C. `%(prog)s costs --help` describes the comparison of costs.",
    )
    command.add_server_options(parser)
    parser.add_argument("--seed", type=int, default=1, metavar="N", help="the first seed (default: 1)")
    parser.add_argument("--seeds", type=int, default=2, metavar="N", help="each has its own data (default: 2)")
    parser.add_argument("--cases", type=int, default=150, metavar="N", help="statements for each seed (default: 150)")
    parser.add_argument("--case", type=int, metavar="N", help="print and run only this case of the first seed")
    parser.add_argument("--memory", choices=MODES, help="only this mode (default: all)")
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
    with command.server_urls(arguments) as (postgres_url, quorate_url):
        if quorate_url is None:
            tested = {
                method: Session(postgres_url, arguments.timeout, "SET jit = off", f"SET enable_{method} = off")
                for method in ("seqscan", "hashjoin", "hashagg")
            }
        else:
            tested = {
                name: Session(quorate_url, arguments.timeout, settings)
                for name, settings in MODES.items()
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
    command.run(main)
