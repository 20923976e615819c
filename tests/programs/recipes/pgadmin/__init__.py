"""pgAdmin through its web interface: the object tree with each object's properties and SQL, and the dashboard."""

from programs.installers import Pip
from programs.recipe import Context, Recipe, expect_in

RECIPE = Recipe(Pip(from_source=("Flask-Principal", "jsonformatter")))
SCHEMA = """
    CREATE TYPE mood AS ENUM ('calm');
    CREATE TABLE author (id serial PRIMARY KEY, name text NOT NULL UNIQUE CHECK (name <> ''), mood mood);
    CREATE TABLE book (id int PRIMARY KEY, author int REFERENCES author, title text);
    CREATE INDEX book_title ON book (lower(title));
    CREATE VIEW titles AS SELECT title FROM book;
    CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql AS 'SELECT 2 * n'
"""


@RECIPE.check("dashboard")
def dashboard(context: Context) -> None:
    context.database.sql(SCHEMA)
    expect_in("Commits", context.run("python", "browse.py", "dashboard"), "the dashboard")


@RECIPE.check("objects", after=dashboard)
def objects(context: Context) -> None:
    shown = context.run("python", "browse.py", "objects")
    for part in ("CREATE TABLE IF NOT EXISTS public.book", "REFERENCES public.author", "book_title", "public.twice"):
        expect_in(part, shown, "the SQL of the objects")
