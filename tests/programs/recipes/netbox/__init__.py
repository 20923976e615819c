"""NetBox: hundreds of migrations with a collation, `ltree` and triggers, and its REST API.

Django takes several minutes of CPU time to plan these migrations.
"""

from harness.ports import HOST
from programs.installers import Pip
from programs.recipe import Context, Recipe, expect_in

RECIPE = Recipe(Pip(runtime="python=3.12 redis-server=8"))


def start_redis(context: Context) -> None:
    port = context.ports.take()
    redis = context.installation / "runtime/bin/redis-server"
    context.serve(port, redis, "--bind", HOST, "--port", str(port), "--save", "")
    context.environment |= {
        "REDIS_PORT": str(port),
        "NETBOX_CONFIGURATION": "configuration",
        "NETBOX_ROOT": str(context.folder),
        "PYTHONPATH": str(context.folder),
    }


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    start_redis(context)
    context.run("netbox", "migrate", timeout=3600)
    context.expect_sql("SELECT count(*) FROM pg_collation WHERE collname = 'natural_sort'", "1")


@RECIPE.check("api", after=migrate)
def api(context: Context) -> None:
    printed = context.run("netbox", "shell", "--no-imports", "--command=import actions")
    for line in ("sites 0 1", "devices sw2 sw10", "peer sw2", "addresses 192.0.2.1/24 192.0.2.2/24"):
        expect_in(f"{line}\n", printed, "the answers")
    context.expect_sql("SELECT count(*) FROM dcim_cablepath WHERE is_complete", "2")
