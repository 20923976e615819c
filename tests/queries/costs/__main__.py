"""The command line of `make costs`."""

import argparse

from .. import command
from . import cases, known
from .comparison import Comparison
from .meters import PostgresMeter, QuorateMeter

_SCHEMA = "costs"


def features(text: str) -> cases.Case:
    try:
        return cases.parse(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/queries/run costs",
        description="Runs generated statements on PostgreSQL and Quorate, and compares the answers, the rows read and "
        "the function calls. Quorate may need ten times as many as PostgreSQL, plus 100.",
        epilog=f"On running servers, the schema {_SCHEMA} is replaced, and stays there after the run. "
        "PostgreSQL's database must have the collation C.",
    )
    command.add_server_options(parser)
    parser.add_argument("--seed", type=int, default=1, metavar="N", help="selects the statements (default: 1)")
    parser.add_argument("--cases", type=int, default=1000, metavar="N", help="statements to run (default: 1000)")
    parser.add_argument("--timeout", type=float, default=60, metavar="SECONDS", help="for a statement (default: 60)")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--case", type=int, metavar="N", help="print and run only this case of the seed")
    mode.add_argument("--features", type=features, metavar="TEXT", help="the same for a case as known.txt writes it")
    mode.add_argument("--update", action="store_true", help="add the new kinds to known.txt, and remove the fixed ones")
    arguments = parser.parse_args()
    if arguments.update and arguments.self_test:
        parser.error("--update needs Quorate, which --self-test does not run")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    listed = set() if arguments.self_test else known.read(known.PATH)
    with command.server_urls(arguments) as (postgres_url, quorate_url):
        postgres = PostgresMeter(postgres_url, arguments.timeout, _SCHEMA)
        if quorate_url:
            comparison = Comparison(postgres, QuorateMeter(quorate_url, arguments.timeout, _SCHEMA), listed)
        else:
            settings = ("SET enable_indexscan = off", "SET plan_cache_mode = force_generic_plan")
            other = PostgresMeter(postgres_url, arguments.timeout, f"{_SCHEMA}_self_test", *settings)
            comparison = Comparison(postgres, other, listed, answers_only=True)
        if arguments.features or arguments.case is not None:
            case = arguments.features or cases.generate(arguments.seed, arguments.case)
            comparison.run(case, "given" if arguments.features else str(arguments.case), verbose=True)
            return 0 if comparison.summarize() else 1
        try:
            for number in range(1, arguments.cases + 1):
                comparison.run(cases.generate(arguments.seed, number), str(number))
            fixed = comparison.fixed_kinds()
        finally:
            passes = comparison.summarize()
    for kind in sorted(fixed, key=str):
        print(f"No longer occurs: {kind}")
    if arguments.update:
        known.write(known.PATH, (listed - fixed) | comparison.new_kinds())
        return 0
    # A kind that no longer occurs fails too, because a broken counter would look the same.
    if fixed or not passes:
        print("To repeat a case, run with the same seed and --case N. To rewrite known.txt, run with --update.")
        return 1
    return 0


if __name__ == "__main__":
    command.run(main)
