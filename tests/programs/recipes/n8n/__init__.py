"""n8n, a workflow server: its migrations, then a workflow from a webhook to an INSERT."""

import http.client
import json
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any

from harness.ports import HOST
from harness.process import HarnessError
from programs.installers import Npm
from programs.recipe import Context, Recipe, expect_equal

RECIPE = Recipe(Npm(node=24, flags=("--legacy-peer-deps",)))
CALLS = 8
SWITCHED_OFF = (
    "COMMUNITY_PACKAGES_ENABLED DIAGNOSTICS_ENABLED DYNAMIC_BANNERS_ENABLED LICENSE_AUTO_RENEW_ENABLED "
    "PERSONALIZATION_ENABLED SECURE_COOKIE TEMPLATES_ENABLED VERIFIED_PACKAGES_ENABLED VERSION_NOTIFICATIONS_ENABLED"
)


def post(context: Context, path: str, body: object) -> Any:
    """Keeps the cookie of the session in the environment."""
    headers = {"Content-Type": "application/json", "Cookie": context.environment.get("COOKIE", "")}
    with closing(http.client.HTTPConnection(HOST, int(context.environment["N8N_PORT"]), timeout=120)) as connection:
        connection.request("POST", path, json.dumps(body), headers)
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 300 or not text.startswith(("{", "[")):
        raise HarnessError(f"POST {path} answered {response.status}\n{text}")
    if cookie := response.getheader("Set-Cookie"):
        context.environment["COOKIE"] = cookie.partition(";")[0]
    return json.loads(text)


def eventually(step: Callable[[], object]) -> None:
    deadline = time.monotonic() + 600
    while time.monotonic() < deadline:
        with suppress(HarnessError):
            step()
            return
        time.sleep(1)
    step()


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    port, variables = context.ports.take(), context.database.variables
    context.environment |= {f"N8N_{name}": "false" for name in SWITCHED_OFF.split()} | {
        "DB_TYPE": "postgresdb",
        "DB_POSTGRESDB_HOST": HOST,
        "DB_POSTGRESDB_PORT": variables["PGPORT"],
        "DB_POSTGRESDB_USER": variables["PGUSER"],
        "DB_POSTGRESDB_DATABASE": variables["PGDATABASE"],
        "N8N_DISABLED_MODULES": "mcp-registry",
        "N8N_LISTEN_ADDRESS": HOST,
        "N8N_PORT": str(port),
        "N8N_RUNNERS_BROKER_PORT": str(context.ports.take()),
    }
    context.serve(port, "n8n", "start")
    # The server listens before it migrates.
    owner = {"email": "ann@example.org", "firstName": "Ann", "lastName": "Lee", "password": "Only-for-tests-1"}
    eventually(lambda: post(context, "/rest/owner/setup", owner))
    context.expect_sql('SELECT email FROM "user"', "ann@example.org")


@RECIPE.check("webhook", after=migrate)
def webhook(context: Context) -> None:
    context.database.sql("CREATE TABLE orders (id integer PRIMARY KEY)")
    variables = context.database.variables
    login = {"host": HOST, "port": int(variables["PGPORT"]), "user": variables["PGUSER"]}
    credentials = {"name": "shop", "type": "postgres", "data": login | {"database": variables["PGDATABASE"]}}
    stored = post(context, "/rest/credentials", credentials)["data"]
    hook = {"httpMethod": "POST", "path": "order", "responseMode": "lastNode"}
    insert = {
        "operation": "executeQuery",
        "query": "INSERT INTO orders VALUES ($1) RETURNING id",
        "options": {"queryReplacement": "={{ $json.body.id }}"},
    }
    nodes = [
        {"name": "In", "type": "n8n-nodes-base.webhook", "typeVersion": 2, "parameters": hook, "webhookId": "order"},
        {"name": "Save", "type": "n8n-nodes-base.postgres", "typeVersion": 2.6, "parameters": insert}
        | {"credentials": {"postgres": {"id": stored["id"], "name": "shop"}}},
    ]
    workflow = {
        "name": "Orders",
        "nodes": [node | {"id": node["name"], "position": [0, 0]} for node in nodes],
        "connections": {"In": {"main": [[{"node": "Save", "type": "main", "index": 0}]]}},
    }
    stored = post(context, "/rest/workflows", workflow)["data"]
    post(context, f"/rest/workflows/{stored['id']}/activate", {"versionId": stored["versionId"]})
    eventually(lambda: context.expect_sql('SELECT "webhookPath" FROM webhook_entity', "order"))
    with ThreadPoolExecutor(CALLS) as pool:
        answers = list(pool.map(lambda number: post(context, "/webhook/order", {"id": number}), range(1, CALLS + 1)))
    expect_equal(answers, [{"id": number} for number in range(1, CALLS + 1)], "the answers of the webhook")
    context.expect_sql("SELECT count(*) FROM orders", str(CALLS))
    executions = "SELECT status, count(*) FROM execution_entity GROUP BY status"
    eventually(lambda: context.expect_sql(executions, f"success|{CALLS}"))
