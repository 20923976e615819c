"""Synapse, the Matrix server: its schema and background updates, a room with messages, and full-text search."""

import json

from harness.servers import Database
from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("start")
def start(context: Context) -> None:
    # Synapse requires the locale C.
    maintenance = Database(context.database.port, "postgres")
    maintenance.sql(f"DROP DATABASE {context.database.name}")
    maintenance.sql(f"CREATE DATABASE {context.database.name} TEMPLATE template0 ENCODING UTF8 LOCALE 'C'")

    port = context.ports.take()
    context.environment["PORT"] = str(port)
    listener = {"port": port, "bind_addresses": ["127.0.0.1"], "type": "http", "resources": [{"names": ["client"]}]}
    configuration = {
        "server_name": "localhost",
        "listeners": [listener],
        "database": {"name": "psycopg2", "args": {"dsn": context.database.url}},
        "report_stats": False,
        "trusted_key_servers": [],
        "federation_domain_whitelist": [],
        "enable_registration": True,
        "enable_registration_without_verification": True,
        "signing_key_path": "signing.key",
        "macaroon_secret_key": "test",
    }
    (context.folder / "server.yaml").write_text(json.dumps(configuration))
    context.run("synapse_homeserver", "--config-path=server.yaml", "--generate-keys")
    context.serve(port, "synapse_homeserver", "--config-path=server.yaml")


@RECIPE.check("chat", after=start)
def chat(context: Context) -> None:
    context.run("python", "client.py", "chat")
    context.expect_sql("SELECT count(*) FROM events WHERE type = 'm.room.message'", "3")


@RECIPE.check("search", after=chat)
def search(context: Context) -> None:
    context.run("python", "client.py", "search")


@RECIPE.check("background-updates", after=start)
def background_updates(context: Context) -> None:
    """The server spreads them over many minutes, whereas this command runs them at once."""
    context.run("update_synapse_database", "--database-config=server.yaml", "--run-background-updates")
    context.expect_sql("SELECT count(*) FROM background_updates", "0")
