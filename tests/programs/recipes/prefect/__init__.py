"""Prefect, a workflow server on asyncpg: migrations with pg_trgm and GIN, and a flow whose runs are then searched."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    context.environment |= {
        "PREFECT_SERVER_DATABASE_CONNECTION_URL": context.database.url.replace("postgresql:", "postgresql+asyncpg:"),
        "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
        "PREFECT_CLOUD_ENABLE_ORCHESTRATION_TELEMETRY": "false",
        "PREFECT_SERVER_UI_ENABLED": "false",
        "DO_NOT_TRACK": "1",
    }
    context.run("prefect", "server", "database", "upgrade", "--yes")
    context.expect_sql("SELECT count(*) FROM flow_run", "0")


@RECIPE.check("run-flow", after=migrate)
def run_flow(context: Context) -> None:
    port = context.ports.take()
    context.environment["PREFECT_API_URL"] = f"http://127.0.0.1:{port}/api"
    context.serve(port, "prefect", "server", "start", "--host=127.0.0.1", f"--port={port}")
    context.run("python", "flow.py")
    context.expect_sql("SELECT name, state_type FROM flow_run", "nightly-total|COMPLETED")
