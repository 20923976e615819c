"""A project tracker for many tenants, with either a `tenant_id` column in every key or a schema for each tenant.

Both layouts run the same transactions, each of which concerns one tenant. Neither names a distribution.
"""

import random
from collections import Counter
from dataclasses import dataclass

from clients import Transaction, Workload

from peers import Connection

PROJECTS = 20
TASKS = 200

# `{s}` is the schema, and the others are a tenant's column in a definition, a list, a row and a condition.
_TABLES = (
    "CREATE TABLE {s}.project ({column} id int, name text, tasks int NOT NULL, PRIMARY KEY ({key} id))",
    """CREATE TABLE {s}.task ({column} id bigint, project int NOT NULL, title text, edits int NOT NULL,
        PRIMARY KEY ({key} id), FOREIGN KEY ({key} project) REFERENCES {s}.project)""",
    "CREATE INDEX ON {s}.task ({key} project, id)",
)
_ROWS = (
    f"INSERT INTO {{s}}.project SELECT {{value}} i, 'new', {TASKS // PROJECTS} FROM generate_series(1, {PROJECTS}) i",
    f"INSERT INTO {{s}}.task SELECT {{value}} i, 1 + i % {PROJECTS}, 't' || i, 0 FROM generate_series(1, {TASKS}) i",
)
_STATEMENTS = {
    "project": "SELECT name, tasks FROM {s}.project WHERE {match} id = $1",
    "tasks": "SELECT id, title FROM {s}.task WHERE {match} project = $1 ORDER BY id DESC LIMIT 10",
    "count_task": "UPDATE {s}.project SET tasks = tasks + 1 WHERE {match} id = $1",
    "add_task": "INSERT INTO {s}.task VALUES ({value} $1, $2, 'new', 0)",
    "edit_task": "UPDATE {s}.task SET edits = edits + 1 WHERE {match} id = $1",
}


@dataclass(frozen=True)
class Tenants:
    count: int
    has_schemas: bool

    def _sql(self, template: str, tenant: int, value: str) -> str:
        """`value` is the expression for the tenant's id."""
        if self.has_schemas:
            return template.format(s=f"tenant{tenant}", column="", key="", value="", match="")
        return template.format(
            s="public", column="tenant_id int,", key="tenant_id,", value=f"{value},", match=f"tenant_id = {value} AND"
        )

    @property
    def _schemas(self) -> range:
        return range(self.count if self.has_schemas else 1)

    def load(self, connection: Connection) -> None:
        for tenant in self._schemas:
            schema = [f"CREATE SCHEMA tenant{tenant}"] if self.has_schemas else []
            connection.execute("; ".join(schema + [self._sql(it, tenant, "") for it in _TABLES]).encode())
        for tenant in range(self.count):
            connection.execute("; ".join(self._sql(it, tenant, str(tenant)) for it in _ROWS).encode())

    def workload(self) -> Workload:
        statements = {"begin": "BEGIN", "commit": "COMMIT", "rollback": "ROLLBACK"}
        for tenant in self._schemas:
            for name, text in _STATEMENTS.items():
                statements[f"{name}_{tenant}"] = self._sql(text, tenant, f"${text.count('$') + 1}")
        return Workload(statements, {"view": (self._view, 5), "add": (self._add, 3), "edit": (self._edit, 2)})

    def is_consistent(self, connection: Connection, committed: Counter[str]) -> bool:
        """Whether the tables show every committed transaction exactly once."""
        query = "SELECT (SELECT sum(tasks) FROM {s}.project), count(*), sum(edits) FROM {s}.task"
        rows = [connection.execute(self._sql(query, it, "").encode()).fetchall()[0] for it in self._schemas]
        tasks = self.count * TASKS + committed["add"]
        return [sum(column) for column in zip(*rows, strict=True)] == [tasks, tasks, committed["edit"]]

    def _request(self, name: str, tenant: int, *parameters: int) -> tuple[object, ...]:
        return (f"{name}_{tenant}", *parameters) if self.has_schemas else (f"{name}_0", *parameters, tenant)

    def _view(self, _client: int, rng: random.Random) -> Transaction:
        tenant, project = rng.randrange(self.count), rng.randint(1, PROJECTS)
        yield ("begin",)
        yield self._request("project", tenant, project)
        yield self._request("tasks", tenant, project)
        yield ("commit",)
        return True

    def _add(self, _client: int, rng: random.Random) -> Transaction:
        tenant, project = rng.randrange(self.count), rng.randint(1, PROJECTS)
        yield ("begin",)
        # Not from `rng`, whose seed has so few bits that two transactions of a run may share it.
        yield self._request("add_task", tenant, TASKS + 1 + random.getrandbits(62), project)
        yield self._request("count_task", tenant, project)
        yield ("commit",)
        return True

    def _edit(self, _client: int, rng: random.Random) -> Transaction:
        yield self._request("edit_task", rng.randrange(self.count), rng.randint(1, TASKS))
        return True
