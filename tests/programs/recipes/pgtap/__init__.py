"""pgTAP: a thousand functions in SQL and PL/pgSQL that inspect the catalogs and run other statements."""

import re

from programs.installers import Debian
from programs.recipe import Context, Recipe, expect_equal

RECIPE = Recipe(Debian(("postgresql-15-pgtap=1.2.0-*",), private="pgtap"))


def psql(context: Context, script: str) -> str:
    return context.run(
        "psql", "--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "-vON_ERROR_STOP=1", "-f", script
    )


@RECIPE.check("install")
def install(context: Context) -> None:
    psql(context, f"{context.installation}/usr/share/postgresql/15/extension/pgtap--1.2.0.sql")
    context.expect_sql("SELECT pgtap_version()", "1.2")


@RECIPE.check("assertions", after=install)
def assertions(context: Context) -> None:
    """Each assertion of the script passes, except those whose description is `fails`."""
    results = re.findall(r"(?m)^(ok|not ok) \d+(.*)$", psql(context, "assertions.sql"))
    expect_equal(len(results), 23, "the number of results")
    expect_equal([it for it in results if (it[0] == "ok") == it[1].endswith("fails")], [], "the wrong results")
    context.expect_sql("SELECT to_regclass('customer') IS NULL", "t")


@RECIPE.check("runtests", after=install)
def runtests(context: Context) -> None:
    results = re.findall(r"(?m)^(ok|not ok) \d+ - (\S+)$", psql(context, "functions.sql"))
    expect_equal(results, [("not ok", "checks.test_raises"), ("ok", "checks.test_writes")], "the results")
    context.expect_sql("SELECT count(*) FROM checks.scratch", "0")
