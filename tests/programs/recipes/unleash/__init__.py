"""Unleash, a feature flag server: several hundred migrations with functions, triggers and views, then its API."""

from harness.http import request
from programs.installers import Npm
from programs.recipe import Context, Recipe, expect_equal

RECIPE = Recipe(Npm())


def api(context: Context, method: str, path: str, body: object = None) -> object:
    return request(method, int(context.environment["PORT"]), f"/api/{path}", body)


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    port = context.ports.take()
    context.environment |= {
        "PORT": str(port),
        "HTTP_HOST": "127.0.0.1",
        "DATABASE_SSL": "false",
        "CHECK_VERSION": "false",
        "SEND_TELEMETRY": "false",
        "AUTH_TYPE": "none",
    }
    context.serve(port, "node", "server.mjs")
    context.expect_sql("SELECT id FROM projects", "default")


@RECIPE.check("toggle-flag", after=migrate)
def toggle_flag(context: Context) -> None:
    api(context, "POST", "admin/projects/default/features", {"name": "dark-mode"})
    api(context, "POST", "admin/projects/default/features/dark-mode/environments/development/on")
    context.expect_sql("SELECT environment FROM feature_environments WHERE enabled", "development")
    match api(context, "GET", "admin/search/features?query=dark"):
        case {"features": [{"name": name}]}:
            expect_equal(name, "dark-mode", "the search result")
        case other:
            expect_equal(other, "one flag", "the search result")
