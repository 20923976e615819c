"""The command line of `make programs`."""

import argparse
import contextlib
import functools
import importlib
import os
import pkgutil
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from harness import servers
from harness.cache import CACHE, cached
from harness.ports import Ports
from harness.process import HarnessError, exit_on_signals

from . import recipes, round_trip
from .recipe import Context, Recipe, Step

HERE = Path(__file__).parent
PASSING = HERE / "passing.txt"
HEADER = "# The checks that pass on Quorate. Rewrite this file with `make programs ARGS=--update`.\n"


def parse_arguments() -> argparse.Namespace:
    known = [module.name for module in pkgutil.iter_modules(recipes.__path__)]
    parser = argparse.ArgumentParser(prog="tests/programs/run", description="Runs real programs against Quorate.")
    parser.add_argument("programs", nargs="*", metavar="PROGRAM", help=f"default: all ({', '.join(known)})")
    parser.add_argument("--quorate", type=Path, metavar="BINARY", help="quorate-admin must be in the same folder")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--postgres", action="store_true", help="prove the recipes: all checks must pass on PostgreSQL")
    mode.add_argument(
        "--round-trip", action="store_true", help="dump each program's database from PostgreSQL to Quorate and back"
    )
    mode.add_argument("--update", action="store_true", help="rewrite passing.txt for the selected programs")
    parser.add_argument("--placement", choices=("hash", "auto"), default="hash", help="of new tables (default: hash)")
    parser.add_argument("--base-port", type=int, metavar="N", help="search for free ports from here (default: random)")
    parser.add_argument("--logs", type=Path, default=CACHE / "reports/programs", help="folder for failure output")
    arguments = parser.parse_args()
    if unknown := sorted(set(arguments.programs) - set(known)):
        parser.error(f"unknown program {', '.join(unknown)}; choose from {', '.join(known)}")
    if not arguments.postgres and not arguments.quorate:
        parser.error("give --quorate BINARY or --postgres")
    arguments.unselected = set(known) - set(arguments.programs or known)
    arguments.programs = [name for name in known if name not in arguments.unselected]
    # The recipe `migrate` runs Quorate's binary as a client, and needs a grid as its target. The recipe `langchain`
    # needs pgvector, which Debian 12's PostgreSQL lacks.
    if arguments.postgres or arguments.round_trip:
        arguments.programs = [name for name in arguments.programs if name not in ("migrate", "langchain")]
    else:
        os.environ["PATH"] = os.pathsep.join([str(arguments.quorate.absolute().parent), os.environ["PATH"]])
    return arguments


def load_recipe(program: str) -> Recipe:
    recipe: Recipe = importlib.import_module(f"{recipes.__name__}.{program}").RECIPE
    return recipe


def install(program: str) -> Path:
    installer, source = load_recipe(program).installer, HERE / "recipes" / program
    return cached(f"programs/{program}", installer.key(source), functools.partial(installer.install, source))


@contextlib.contextmanager
def prepare(program: str, server: servers.Server, ports: Ports) -> Iterator[Context]:
    with contextlib.ExitStack() as cleanup:
        database = cleanup.enter_context(server.database(program))
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix=f"quorate-{program}-")))
        project = HERE / "recipes" / program / "project"
        if project.exists():
            shutil.copytree(project, folder, dirs_exist_ok=True)
        yield Context(database, install(program), folder, ports, cleanup)


def run_checks(program: str, context: Context, logs: Path, *, on_grid: bool) -> dict[str, bool]:
    """Prints a line per check. Returns whether each passed, keyed by its line in passing.txt."""
    passed: set[Step] = set()
    results = {}
    for check in load_recipe(program).checks:
        if check.needs_grid and not on_grid:
            continue
        log = logs / f"{program}.{check.name}.log"
        log.unlink(missing_ok=True)
        started = time.monotonic()
        if check.after and check.after not in passed:
            verdict = "skipped: an earlier check failed"
        else:
            try:
                check.step(context)
            except HarnessError as error:
                log.write_text(f"{error}\n")
                verdict = f"fails: {log}"
            else:
                passed.add(check.step)
                verdict = "passes"
        print(f"{program:<17}{check.name:<26}{time.monotonic() - started:6.1f} s  {verdict}", flush=True)
        results[f"{program} {check.name}"] = check.step in passed
    return results


def run_round_trips(arguments: argparse.Namespace, ports: Ports) -> int:
    """Runs each program on PostgreSQL, and checks that the database that it leaves survives a stay in Quorate."""
    failures = 0
    with (
        servers.postgres(ports) as postgres,
        servers.quorate(arguments.quorate, ports, instances=3, replica_sets=3, placement=arguments.placement) as grid,
    ):
        for program in arguments.programs:
            log = arguments.logs / f"{program}.round-trip.log"
            log.unlink(missing_ok=True)
            with prepare(program, postgres, ports) as context:
                failures += not all(run_checks(program, context, arguments.logs, on_grid=False).values())
                try:
                    round_trip.check(context.database, grid, postgres)
                except HarnessError as error:
                    log.write_text(f"{error}\n")
                    failures += 1
            print(f"{program:<17}{'round-trip':<36}{f'fails: {log}' if log.exists() else 'passes'}", flush=True)
    return 1 if failures else 0


def main() -> int:
    arguments = parse_arguments()
    exit_on_signals()
    for program in arguments.programs:
        install(program)
    arguments.logs.mkdir(parents=True, exist_ok=True)
    ports = Ports(arguments.base_port)
    if arguments.round_trip:
        return run_round_trips(arguments, ports)
    results: dict[str, bool] = {}
    with (
        servers.postgres(ports)
        if arguments.postgres
        else servers.quorate(arguments.quorate, ports, instances=3, replica_sets=3, placement=arguments.placement)
    ) as server:
        for program in arguments.programs:
            with prepare(program, server, ports) as context:
                results |= run_checks(program, context, arguments.logs, on_grid=not arguments.postgres)

    passing = {check for check, passed in results.items() if passed}
    print(f"\n{len(passing)} of {len(results)} checks pass on {'PostgreSQL' if arguments.postgres else 'Quorate'}.")
    if arguments.postgres:
        return 0 if all(results.values()) else 1

    listed = {line for line in PASSING.read_text().splitlines() if line and not line.startswith("#")}
    unselected = {line for line in listed if line.split()[0] in arguments.unselected}
    regressions = listed - unselected - passing
    for check in sorted(passing - listed):
        print(f"New pass: {check}")
    for check in sorted(regressions):
        print(f"REGRESSION: {check}{'' if check in results else ' (no such check)'}")
    if arguments.update:
        PASSING.write_text(HEADER + "".join(f"{line}\n" for line in sorted(passing | unselected)))
        print(f"Wrote {PASSING}.")
        return 0
    if passing - listed:
        print("Record new passes with `make programs ARGS=--update`.")
    return 1 if regressions else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except HarnessError as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
