"""MLflow's tracking store and model registry through SQLAlchemy. Its migrations create a PL/pgSQL row trigger."""

from harness.process import HarnessError
from programs.installers import Pip
from programs.recipe import Context, Recipe, expect_equal, expect_in

RECIPE = Recipe(Pip())


def track(context: Context, action: str) -> str:
    context.environment |= {
        "MLFLOW_DISABLE_TELEMETRY": "true",
        "DO_NOT_TRACK": "1",
        "MLFLOW_TRACKING_URI": context.database.url.replace("postgresql:", "postgresql+psycopg2:"),
    }
    return context.run("python", "tracking.py", action).strip()


@RECIPE.check("log-runs")
def log_runs(context: Context) -> None:
    track(context, "log")
    context.expect_sql("SELECT status, count(*) FROM runs GROUP BY status", "FINISHED|3")
    context.expect_sql("SELECT count(*) FROM metrics", "9")
    context.expect_sql("SELECT value, step FROM latest_metrics ORDER BY value", "2|2\n4|2\n6|2")


@RECIPE.check("trigger", after=log_runs)
def trigger(context: Context) -> None:
    """The trigger allows every change to a secret except that of its id or name."""
    context.database.sql(
        "INSERT INTO secrets (secret_id, secret_name, encrypted_value, wrapped_dek, kek_version, masked_value,"
        " created_at, last_updated_at) VALUES ('1', 'first', '', '', 1, '', 0, 0)"
    )
    context.expect_sql("UPDATE secrets SET kek_version = 2 RETURNING kek_version", "2")
    try:
        context.database.sql("UPDATE secrets SET secret_name = 'second'")
    except HarnessError as error:
        expect_in("secret_id and secret_name are immutable", str(error), "the trigger's error")
    context.expect_sql("SELECT secret_name FROM secrets", "first")


@RECIPE.check("search-runs", after=log_runs)
def search_runs(context: Context) -> None:
    expect_equal(track(context, "search"), "depth-3 depth-2", "the runs with a score above 3")


@RECIPE.check("register-model", after=log_runs)
def register_model(context: Context) -> None:
    expect_equal(track(context, "register"), "2", "the version behind the alias")
    context.expect_sql("SELECT name, version FROM model_versions ORDER BY version", "forest|1\nforest|2")
