"""PostgreSQL 18 as a subscriber, with binary values and its default of parallel streaming."""

import tempfile
from pathlib import Path

from programs.harness import servers
from programs.installers import Conda
from programs.recipe import Context, Recipe
from programs.subscriber import subscribe

RECIPE = Recipe(Conda("postgresql=18"))


@RECIPE.check("subscribe")
def subscribe_in_binary(context: Context) -> None:
    # Under root the server runs as another user, who cannot read root's cache. The package cannot be moved.
    folder = Path(context.keep(tempfile.TemporaryDirectory(prefix="quorate-postgres-18-")))
    RECIPE.installer.install(context.folder, folder)
    folder.chmod(0o755)
    with servers.postgres(context.ports, folder / "bin") as server, server.database("replica") as replica:
        subscribe(context.database, replica, "binary = true")
