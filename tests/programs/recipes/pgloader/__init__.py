"""pgloader, which has its own driver: a SQLite database with keys and indexes, and a CSV file with a bad row."""

import contextlib
import sqlite3

from harness.process import HarnessError
from programs.installers import Debian
from programs.recipe import Context, Recipe

RECIPE = Recipe(Debian(("pgloader=3.6.9-*",), private="^pgloader$"))

SQLITE = """
CREATE TABLE artist (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT NOT NULL UNIQUE, photo BLOB);
CREATE TABLE album (
    id INTEGER PRIMARY KEY, artist INTEGER REFERENCES artist (id) ON DELETE CASCADE, price REAL, added DATETIME
);
CREATE INDEX album_artist ON album (artist);
INSERT INTO artist (name, photo) VALUES ('Björk', x'00ff'), ('Can', NULL);
WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500)
    INSERT INTO album SELECT i, 1 + i % 2, i / 4.0, '2024-01-31 12:00:00' FROM n;
"""
CSV_COMMAND = """
LOAD CSV FROM 'stock.csv' INTO {url} TARGET TABLE stock WITH truncate, disable triggers, fields terminated by ','
BEFORE LOAD DO $$ CREATE TABLE stock (id int PRIMARY KEY, amount int) $$;
"""


def pgloader(context: Context, *arguments: str) -> str:
    return context.run("pgloader", f"--root-dir={context.folder}/work", *arguments)


def load_sqlite(context: Context) -> None:
    # pgloader exits with 0 after most errors.
    if "ERROR" in (output := pgloader(context, "music.db", context.database.url)):
        raise HarnessError(output)
    albums = "SELECT name, photo, count(*) FROM artist a JOIN album ON artist = a.id GROUP BY 1, 2 ORDER BY 1"
    context.expect_sql(albums, "Björk|\\x00ff|250\nCan||250")
    context.expect_sql("SELECT contype FROM pg_constraint WHERE conrelid = 'album'::regclass ORDER BY 1", "f\np")
    context.expect_sql("SELECT nextval('artist_id_seq')", "3")


@RECIPE.check("sqlite")
def sqlite(context: Context) -> None:
    with contextlib.closing(sqlite3.connect(context.folder / "music.db")) as source:
        source.executescript(SQLITE)
    load_sqlite(context)


@RECIPE.check("sqlite-again", after=sqlite)
def sqlite_again(context: Context) -> None:
    load_sqlite(context)


@RECIPE.check("csv-with-a-bad-row")
def csv_with_a_bad_row(context: Context) -> None:
    (context.folder / "stock.csv").write_text("1,10\n2,many\n3,30\n")
    (context.folder / "stock.load").write_text(CSV_COMMAND.format(url=context.database.url))
    pgloader(context, "stock.load")
    context.expect_sql("SELECT * FROM stock ORDER BY id", "1|10\n3|30")
