"""Finds the ten nearest rows without an index, on PostgreSQL with pgvector and on Quorate.

The figures are CPU milliseconds for one search, with all rows in the cache. Both servers must return the same rows.
PostgreSQL and pgvector are installed from conda-forge, with micromamba, unless --postgres names them.
"""

import argparse
import contextlib
import itertools
import os
import random
import shutil
import statistics
import tempfile
from pathlib import Path

import peers
import servers
from triggers import idle_cpu

RATIO_MAX = 1.5
OPERATORS = {"Euclidean": "<->", "Cosine": "<=>", "Inner product": "<#>"}
ROUNDS = 3
PACKAGES = ["postgresql=18", "pgvector=0.8"]


def install(folder: str) -> str:
    """Returns the directory of PostgreSQL's programs."""
    if not shutil.which("micromamba"):
        raise peers.BenchmarkError("micromamba is needed to install pgvector: install it, or pass --postgres")
    servers.run(["micromamba", "create", "--yes", "--quiet", "--prefix", folder, "--channel", "conda-forge", *PACKAGES])
    return f"{folder}/bin"


def vector(generator: random.Random, dimensions: int) -> str:
    return "[" + ",".join(f"{generator.uniform(-1, 1):.4f}" for _ in range(dimensions)) + "]"


def load(server: servers.Server, path: str, dimensions: int) -> None:
    server.sql(f"CREATE EXTENSION vector; CREATE TABLE items (id int PRIMARY KEY, embedding vector({dimensions}))")
    server.sql(f"\\copy items FROM '{path}'")
    server.sql("VACUUM ANALYZE items")


def search_cost(server: servers.Server, searches: list[str]) -> tuple[float, list[str]]:
    server.sql(searches[0])
    before = idle_cpu(server)
    found = server.psql(input=";\n".join(searches))
    return (idle_cpu(server) - before) * 1000 / len(searches), found.split()


def main() -> bool:
    parser = argparse.ArgumentParser(prog="bench/vectors", description=__doc__)
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="start a grid with this binary")
    parser.add_argument("--postgres", metavar="DIRECTORY", help="the programs of a PostgreSQL that has pgvector")
    parser.add_argument("--rows", type=peers.positive, default=100_000, metavar="N", help="default: 100,000")
    parser.add_argument("--dimensions", type=peers.positive, default=384, metavar="N", help="default: 384")
    parser.add_argument("--searches", type=peers.positive, default=10, metavar="N", help="in each round (default: 10)")
    arguments = parser.parse_args()
    generator = random.Random(1)
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder, contextlib.ExitStack() as cleanup:
        # Under root, PostgreSQL runs as another user.
        os.chmod(folder, 0o755)
        with open(f"{folder}/rows", "w", encoding="ascii") as rows:
            rows.writelines(f"{key}\t{vector(generator, arguments.dimensions)}\n" for key in range(arguments.rows))
        postgres = servers.Postgres(f"{folder}/postgres")
        postgres.programs = Path(arguments.postgres or install(f"{folder}/programs")).absolute()
        memory = servers.EQUAL_CACHE_MEMORY_LIMIT_MIB
        quorate = servers.Quorate(arguments.quorate, f"{folder}/quorate", 1, 1, memory_limit_mib=memory)
        for server in (postgres, quorate):
            cleanup.callback(server.stop)
            server.start()
            load(server, f"{folder}/rows", arguments.dimensions)
        postgres.roots = postgres.roots[:1]
        print("\n| Distance | pgvector, CPU ms | Quorate, CPU ms | Ratio |\n|---|--:|--:|--:|")
        costs: dict[str, list[tuple[float, float]]] = {name: [] for name in OPERATORS}
        # The distances take turns, so that none is alone in meeting the background work that follows the load.
        for _, (name, operator) in itertools.product(range(ROUNDS), OPERATORS.items()):
            targets = [vector(generator, arguments.dimensions) for _ in range(arguments.searches)]
            searches = [f"SELECT id FROM items ORDER BY embedding {operator} '{it}' LIMIT 10" for it in targets]
            (theirs, expected), (ours, found) = (search_cost(server, searches) for server in (postgres, quorate))
            if sorted(found) != sorted(expected):
                raise peers.BenchmarkError(f"the servers find different rows with {operator}")
            costs[name].append((theirs, ours))
        worst = 0.0
        for name, rounds in costs.items():
            theirs, ours = (statistics.median(of_server) for of_server in zip(*rounds, strict=True))
            worst = max(worst, ours / theirs)
            print(f"| {name} | {theirs:.0f} | {ours:.0f} | {ours / theirs:.2f} |", flush=True)
    print(f"\nWithin {RATIO_MAX} times pgvector's CPU time: {peers.verdict(worst <= RATIO_MAX)}")
    return worst <= RATIO_MAX


if __name__ == "__main__":
    peers.run(main)
