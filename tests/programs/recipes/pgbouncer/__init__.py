"""PgBouncer in transaction mode, with more clients than server connections."""

import os

from harness.ports import HOST
from harness.servers import USER, Database
from programs.installers import Debian
from programs.recipe import Context, Recipe, expect_equal, expect_in

RECIPE = Recipe(Debian(("pgbouncer=1.18.0-*",), private="^pgbouncer$"))

CONFIGURATION = """
[databases]
pooled = host={host} port={database.port} dbname={database.name} user={user}
single = host={host} port={database.port} dbname={database.name} user={user} pool_size=1

[pgbouncer]
listen_addr = {host}
listen_port = {port}
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = 3
"""


@RECIPE.check("connect")
def connect(context: Context) -> None:
    port = context.ports.take()
    configuration = CONFIGURATION.format(host=HOST, user=USER, database=context.database, port=port)
    (context.folder / "pgbouncer.ini").write_text(configuration)
    # PgBouncer refuses to run as root.
    context.serve(port, "pgbouncer", *(["--user=nobody"] if os.geteuid() == 0 else []), "pgbouncer.ini")
    context.environment |= Database(port, "pooled").variables
    expect_equal(context.run("psql", "-XAtc", "SELECT current_database()").strip(), context.database.name, "database")


@RECIPE.check("pgbench", after=connect)
def pgbench(context: Context) -> None:
    context.run("pgbench", "--initialize", "--quiet")
    output = context.run("pgbench", "--client=8", "--transactions=25", "--protocol=extended")
    expect_in("processed: 200/200", output, "pgbench")
    context.expect_sql(
        "SELECT count(*), sum(delta) = (SELECT sum(abalance) FROM pgbench_accounts),"
        " sum(delta) = (SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_history",
        "200|t|t",
    )


@RECIPE.check("time-zone-per-client", after=connect)
def time_zone_per_client(context: Context) -> None:
    # This pool has one server connection, so the second client gets the session that the first one changed.
    single = Database(int(context.environment["PGPORT"]), "single")
    expect_equal(single.sql("SHOW TimeZone", PGTZ="Asia/Tokyo"), "Asia/Tokyo", "the first client's time zone")
    expect_equal(single.sql("SHOW TimeZone"), "UTC", "the second client's time zone")
