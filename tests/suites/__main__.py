"""The command line of `make suites`."""

import argparse
import json
import re
import sys
import tempfile
import time
from pathlib import Path
from xml.etree import ElementTree

from harness import servers
from harness.cache import CACHE, cached
from harness.ports import Ports
from harness.process import HarnessError, client_environment, exit_on_signals, run

from .libraries import HERE, LAUNCHERS

# Of the tests that pass on PostgreSQL.
REQUIRED_SHARE = 0.97

# A test's name, and why it did not pass; empty if it passed.
Results = dict[str, str]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/suites/run", description="Runs libraries' test suites on Quorate.")
    parser.add_argument("--quorate", type=Path, required=True, metavar="BINARY", help="beside quorate-admin")
    parser.add_argument("--library", choices=list(LAUNCHERS), help="default: all")
    parser.add_argument("--base-port", type=int, metavar="N", help="search for free ports from here (default: random)")
    parser.add_argument("--logs", type=Path, default=CACHE / "reports/suites", help="folder for failure output")
    parser.add_argument("tests", nargs="*", metavar="TEST", help="Django's test labels, or parts of SQLAlchemy's names")
    return parser.parse_args()


def run_suite(library: str, server: servers.Server, selection: list[str]) -> Results:
    with server.database(library + "_suite") as database, tempfile.TemporaryDirectory(prefix="quorate-") as folder:
        command, directory = LAUNCHERS[library](database, Path(folder), selection)
        report = Path(folder, "results.xml")
        try:
            run(command, cwd=directory, env=client_environment() | {"PYTHONPATH": folder}, timeout=3600)
        except HarnessError:
            # Failed tests are in the report. Without one, the suite did not start.
            if not report.exists():
                raise
        return read_report(report)


def read_report(report: Path) -> Results:
    results: Results = {}
    for case in ElementTree.parse(report).iter("testcase"):
        # SQLAlchemy appends the server's version to class names.
        group = re.sub(r"_postgresql\+.*", "", case.get("classname", ""))
        name = f"{group}.{case.get('name')}"
        problems = [child for child in case if child.tag in ("failure", "error", "skipped")]
        results[name] = results.get(name, "") + "".join(f"{p.tag}: {p.get('message')}\n" for p in problems)
    return results


def passing_on_postgres(library: str, selection: list[str], ports: Ports) -> list[str]:
    def fill(target: Path) -> None:
        with servers.postgres(ports) as server:
            passing = [name for name, problem in run_suite(library, server, selection).items() if not problem]
        (target / "passing.json").write_text(json.dumps(passing))

    key = repr((selection, (HERE / "requirements.txt").read_text(), (HERE / "libraries.py").read_text()))
    folder = cached(f"suites/{library}-on-postgres{'-selected' if selection else ''}", key, fill)
    passing: list[str] = json.loads((folder / "passing.json").read_text())
    if not passing:
        raise HarnessError(f"no test of {library} passes on PostgreSQL: check the names of the tests")
    return passing


def main() -> int:
    arguments = parse_arguments()
    exit_on_signals()
    arguments.logs.mkdir(parents=True, exist_ok=True)
    ports = Ports(arguments.base_port)
    shares = []
    for library in [arguments.library] if arguments.library else LAUNCHERS:
        expected = passing_on_postgres(library, arguments.tests, ports)
        started = time.monotonic()
        with servers.quorate(arguments.quorate, ports, instances=3, replica_sets=3) as grid:
            results = run_suite(library, grid, arguments.tests)
        failed = {name: problem for name in expected if (problem := results.get(name, "not run\n"))}
        log = arguments.logs / f"{library}.txt"
        log.write_text("".join(f"== {name}\n{problem}\n" for name, problem in failed.items()))
        passed = len(expected) - len(failed)
        shares.append(passed / len(expected))
        seconds = time.monotonic() - started
        print(f"{library}: {passed} of {len(expected)} ({shares[-1]:.1%}) in {seconds:.0f} s; see {log}", flush=True)
    return 0 if min(shares) >= REQUIRED_SHARE else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except HarnessError as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
