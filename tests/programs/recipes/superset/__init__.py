"""Superset: several hundred migrations, then its API, with the same database as a source of data."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip(from_source=("odfpy", "WTForms-JSON")))


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    context.environment["SUPERSET_CONFIG_PATH"] = str(context.folder / "settings.py")
    context.run("superset", "db", "upgrade", timeout=900)
    context.run("superset", "init", timeout=900)
    context.expect_sql("SELECT count(*) FROM ab_role WHERE name IN ('Admin', 'Alpha', 'Gamma', 'sql_lab')", "4")


@RECIPE.check("chart-and-dashboard", after=migrate)
def chart_and_dashboard(context: Context) -> None:
    context.database.sql(
        "CREATE TABLE sale (day date PRIMARY KEY, amount int);"
        "INSERT INTO sale VALUES ('2024-01-05', 1), ('2024-01-20', 2), ('2024-02-01', 4)"
    )
    context.run("python", "explore.py")
    context.expect_sql("SELECT slice_name FROM slices s JOIN dashboard_slices ON slice_id = s.id", "Sales")
