"""Sends pgAdmin the requests of its browser pages, and prints the answers. Fails if any request does."""

import os
import sys
from typing import Any

from pgadmin4.pgAdmin4 import app

# The kinds of object below each kind.
TREE = {
    "server": ["database", "role", "tablespace"],
    "database": ["schema", "extension"],
    "schema": ["table", "view", "function", "sequence", "type"],
    "table": ["column", "index", "primary_key", "foreign_key", "unique_constraint"],
}
DATABASE = os.environ["PGDATABASE"]

app.config["WTF_CSRF_ENABLED"] = False
app.PGADMIN_INT_KEY = ""
client = app.test_client()
failures = []


def request(path: str, body: dict[str, Any] | None = None) -> Any:
    response = client.get(path) if body is None else client.post(path, json=body)
    if response.status_code != 200:
        failures.append(f"{path}: {response.status_code} {response.text[:400]}")
        return {"data": []}
    print(response.text)
    return response.json


def walk(parent: str, path: str) -> None:
    for kind in TREE.get(parent, []):
        for node in request(f"/browser/{kind}/nodes/{path}/")["data"]:
            own = f"{path}/{node['_id']}"
            if kind != "database" or node["label"] == DATABASE:
                request(f"/browser/{kind}/obj/{own}")
                request(f"/browser/{kind}/sql/{own}")
                walk(kind, own)


client.get("/", follow_redirects=True)
address = {"host": os.environ["PGHOST"], "port": int(os.environ["PGPORT"]), "username": os.environ["PGUSER"]}
created = request("/browser/server/obj/1/", {"name": sys.argv[1], "db": DATABASE, "gid": 1, **address})
server = created["node"]["_id"]
request(f"/browser/server/connect/1/{server}", {"password": "unused"})
if sys.argv[1] == "objects":
    walk("server", f"1/{server}")
else:
    for page in ("activity", "locks", "config", "prepared"):
        request(f"/dashboard/{page}/{server}")
    request(f"/dashboard/dashboard_stats/{server}?chart_names=session_stats,tps_stats,ti_stats,to_stats,bio_stats")
sys.exit("\n".join(failures) or 0)
