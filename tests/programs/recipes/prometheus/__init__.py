"""Prometheus's exporter for PostgreSQL: one scrape of the settings and the statistics views."""

import re

from harness.ports import HOST
from programs.installers import Debian
from programs.recipe import Context, Recipe, expect_equal, expect_in

RECIPE = Recipe(Debian(("prometheus-postgres-exporter=0.11.1-*", "curl"), private="^prometheus-"))


@RECIPE.check("scrape")
def scrape(context: Context) -> None:
    port, name = context.ports.take(), context.database.name
    context.environment["DATA_SOURCE_NAME"] = f"{context.database.url}?sslmode=disable"
    context.serve(port, "prometheus-postgres-exporter", f"--web.listen-address={HOST}:{port}")
    metrics = context.run("curl", "--silent", "--fail", f"http://{HOST}:{port}/metrics")
    for part in ("\npg_up 1\n", "\npg_exporter_last_scrape_error 0\n", "\npg_settings_max_connections{"):
        expect_in(part, metrics, "the metrics")
    for metric in ("pg_stat_database_numbackends", "pg_database_size_bytes"):
        values = re.findall(rf'(?m)^{metric}{{.*datname="{name}".*}} (\S+)$', metrics)
        expect_equal([float(value) >= 0 for value in values], [True], metric)
