"""PostgreSQL 18 as a subscriber, with binary values and its default of parallel streaming."""

import functools
import tempfile
from pathlib import Path

from harness import servers
from programs import failover
from programs.installers import Conda
from programs.recipe import Context, Recipe
from programs.subscriber import subscribe

RECIPE = Recipe(Conda("postgresql=18"))


@functools.cache
def binaries(context: Context) -> Path:
    # Under root the server runs as another user, who cannot read root's cache. The package cannot be moved.
    folder = Path(context.keep(tempfile.TemporaryDirectory(prefix="quorate-postgres-18-")))
    RECIPE.installer.install(context.folder, folder)
    folder.chmod(0o755)
    return folder / "bin"


@RECIPE.check("subscribe")
def subscribe_in_binary(context: Context) -> None:
    with servers.postgres(context.ports, binaries(context)) as server, server.database("replica") as replica:
        subscribe(context.database, replica, "binary = true")


@RECIPE.check("failover", needs_grid=True)
def fail_over(context: Context) -> None:
    with servers.postgres(context.ports, binaries(context)) as server, server.database("replica") as replica:
        failover.check(context, functools.partial(failover.subscription, replica))
