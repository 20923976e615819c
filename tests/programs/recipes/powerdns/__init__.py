"""PowerDNS with its PostgreSQL backend: a signed zone, queried with dig."""

from harness.ports import HOST
from harness.servers import USER
from programs.installers import Debian
from programs.recipe import Context, Recipe, expect_equal, expect_in

RECIPE = Recipe(
    Debian(("pdns-server=4.7.3-*", "pdns-backend-pgsql=4.7.3-*", "bind9-dnsutils"), private="^pdns-|^bind9-")
)

ZONE = "example.test"

# An empty security-poll-suffix turns off the check for new versions.
CONFIGURATION = """
launch=gpgsql
module-dir={modules}
gpgsql-host={host}
gpgsql-port={database.port}
gpgsql-dbname={database.name}
gpgsql-user={user}
gpgsql-dnssec=yes
security-poll-suffix=
local-address={host}
local-port={port}
socket-dir={folder}
"""


def pdnsutil(context: Context, *arguments: str) -> None:
    context.run("pdnsutil", f"--config-dir={context.folder}", *arguments)


def dig(context: Context, *arguments: str) -> str:
    return context.run("dig", f"@{HOST}", "-p", context.environment["DNS_PORT"], "+tcp", *arguments)


@RECIPE.check("zone")
def zone(context: Context) -> None:
    port = context.ports.take()
    context.environment["DNS_PORT"] = str(port)
    modules = next(context.installation.glob("usr/lib/*/pdns"))
    (context.folder / "pdns.conf").write_text(
        CONFIGURATION.format(
            modules=modules, host=HOST, database=context.database, user=USER, port=port, folder=context.folder
        )
    )
    schema = context.installation / "usr/share/pdns-backend-pgsql/schema/schema.pgsql.sql"
    context.run("psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-f", schema)
    pdnsutil(context, "create-zone", ZONE, f"ns.{ZONE}")
    pdnsutil(context, "add-record", ZONE, "mail", "A", "192.0.2.25")
    pdnsutil(context, "add-record", ZONE, "www", "A", "192.0.2.80")
    pdnsutil(context, "secure-zone", ZONE)
    pdnsutil(context, "rectify-zone", ZONE)
    context.expect_sql("SELECT ordername FROM records WHERE type = 'A' ORDER BY 1", "mail\nwww")


@RECIPE.check("lookup", after=zone)
def lookup(context: Context) -> None:
    context.serve(int(context.environment["DNS_PORT"]), "pdns_server", f"--config-dir={context.folder}")
    expect_equal(dig(context, "+short", f"www.{ZONE}").strip(), "192.0.2.80", "the address")


@RECIPE.check("denial", after=lookup)
def denial(context: Context) -> None:
    answer = " ".join(dig(context, "+dnssec", f"shop.{ZONE}").split())
    expect_in("NXDOMAIN", answer, "the status")
    expect_in(f"IN NSEC www.{ZONE}.", answer, "the name after the missing one")
