"""Zabbix: its schema and first data, its server, and the frontend's API, from a new host to a problem."""

import gzip
import itertools
import re
import shutil
import time
from collections.abc import Iterable, Iterator
from typing import Any

from harness.http import request
from harness.ports import HOST
from harness.process import HarnessError
from harness.servers import USER
from programs.installers import Debian
from programs.recipe import Context, Recipe, expect_equal

PACKAGES = ("zabbix-server-pgsql=1:6.0.14+*", "zabbix-frontend-php", "zabbix-sender", "php-cli", "php-pgsql")
RECIPE = Recipe(Debian(PACKAGES, private="zabbix|php"))

# The processes that would contact other hosts.
UNUSED = ("Pollers", "PollersUnreachable", "Pingers", "Discoverers", "HTTPPollers", "ProxyPollers", "ODBCPollers")
EXTENSIONS = ("pgsql", "bcmath", "mbstring", "ctype", "gettext", "sockets")
FRONTEND = """<?php
$DB = ['TYPE' => 'POSTGRESQL', 'SERVER' => '{host}', 'PORT' => '{database.port}', 'DATABASE' => '{database.name}',
    'USER' => '{user}', 'PASSWORD' => '', 'SCHEMA' => '', 'ENCRYPTION' => false, 'DOUBLE_IEEE754' => true];
"""


def batched(lines: Iterable[str]) -> Iterator[str]:
    """Joins runs of INSERTs into messages of 1,000, by psql's `\\;`. One by one, they take many minutes."""
    for number, (line, following) in enumerate(itertools.pairwise([*lines, ""]), 1):
        is_joined = number % 1000 and line.endswith(");\n") and following.startswith("INSERT INTO ")
        yield f"{line[:-2]}\\;\n" if is_joined else line


def api(context: Context, method: str, **parameters: object) -> Any:
    return call(context, method, parameters)


def call(context: Context, method: str, parameters: object) -> Any:
    body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters, "auth": context.environment.get("TOKEN")}
    answer = request("POST", int(context.environment["WEB_PORT"]), "/api_jsonrpc.php", body)
    if not isinstance(answer, dict) or "result" not in answer:
        raise HarnessError(f"{method} answered {answer}")
    return answer["result"]


@RECIPE.check("load")
def load(context: Context) -> None:
    for name in ("schema", "images", "data"):
        with gzip.open(context.installation / f"usr/share/zabbix-server-pgsql/{name}.sql.gz", "rt") as file:
            (context.folder / "load.sql").write_text("".join(batched(file)))
        context.run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-f", "load.sql", timeout=900)
    # The built-in host would be polled.
    context.database.sql("UPDATE hosts SET status = 1 WHERE status = 0; ANALYZE")
    context.expect_sql("SELECT username FROM users ORDER BY userid", "Admin\nguest")


@RECIPE.check("configure-host", after=load)
def configure_host(context: Context) -> None:
    web = context.folder / "web"
    shutil.copytree(context.installation / "usr/share/zabbix", web, symlinks=True)
    # Debian's frontend has a fixed path for its configuration.
    reader = web / "include/classes/core/CConfigFile.php"
    reader.write_text(reader.read_text().replace("'/etc/zabbix/", f"'{context.folder}/"))
    (context.folder / "zabbix.conf.php").write_text(FRONTEND.format(host=HOST, database=context.database, user=USER))
    modules = next(context.installation.glob("usr/lib/php/20*"))
    options = [f"-dextension={modules / name}.so" for name in EXTENSIONS]
    port = context.ports.take()
    context.environment["WEB_PORT"] = str(port)
    context.serve(port, "php8.2", "-n", *options, "-ddisplay_errors=0", "-S", f"{HOST}:{port}", "-t", web)
    context.environment["TOKEN"] = api(context, "user.login", username="Admin", password="zabbix")
    groups = [{"groupid": api(context, "hostgroup.create", name="Lighthouses")["groupids"][0]}]
    (template,) = api(context, "template.create", host="Lamp", groups=groups)["templateids"]
    api(context, "item.create", hostid=template, name="Heat", key_="heat", type=2, value_type=3)
    api(context, "trigger.create", description="Too hot", expression="last(/Lamp/heat)>90")
    api(context, "host.create", host="north", groups=groups, templates=[{"templateid": template}])
    context.expect_sql("SELECT host FROM items JOIN hosts USING (hostid) WHERE key_ = 'heat' ORDER BY 1", "Lamp\nnorth")


@RECIPE.check("raise-problem", after=configure_host)
def raise_problem(context: Context) -> None:
    port, database, log = context.ports.take(), context.database, context.folder / "zabbix.log"
    settings = {"ListenIP": HOST, "ListenPort": port, "LogFile": log, "AllowRoot": 1, "SocketDir": context.folder}
    settings |= {"DBHost": HOST, "DBPort": database.port, "DBName": database.name, "DBUser": USER}
    settings |= {"PidFile": context.folder / "zabbix.pid"} | {f"Start{name}": 0 for name in UNUSED}
    (context.folder / "zabbix.conf").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    context.serve(port, "zabbix_server", "--foreground", f"--config={context.folder}/zabbix.conf")
    context.run("zabbix_sender", "-z", HOST, "-p", str(port), "-s", "north", "-k", "heat", "-o", "95")
    deadline = time.monotonic() + 120
    while not (problems := api(context, "problem.get", output=["name"])) and time.monotonic() < deadline:
        time.sleep(1)
    expect_equal([problem["name"] for problem in problems], ["Too hot"], "the problems")
    expect_equal([row["value"] for row in api(context, "history.get", history=3)], ["95"], "the history")
    expect_equal(re.findall(".*query failed.*", log.read_text()), [], "the failures in the server's log")


@RECIPE.check("delete-host", after=configure_host)
def delete_host(context: Context) -> None:
    call(context, "host.delete", [context.database.sql("SELECT hostid FROM hosts WHERE host = 'north'")])
    context.expect_sql("SELECT count(*) FROM items WHERE key_ = 'heat'", "1")
