"""Runs statements in DuckDB with the database attached as `pg`, and prints the last one's rows."""

import sys
from pathlib import Path

import duckdb
import duckdb_extension_postgres_scanner

(extension,) = Path(duckdb_extension_postgres_scanner.__path__[0]).rglob("postgres_scanner.duckdb_extension")
connection = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 2})
connection.execute(f"LOAD '{extension}'")
connection.execute("ATTACH '' AS pg (TYPE postgres)")
print(connection.execute(sys.argv[1]).fetchall())
