"""Quartz through JDBC: two clustered schedulers that take turns under a row lock."""

import zipfile

from harness.ports import HOST
from harness.servers import USER
from programs.installers import Debian
from programs.recipe import Context, Recipe

RECIPE = Recipe(Debian(("libquartz2-java=2.3.2-*", "libpostgresql-jdbc-java"), private="quartz"))
JARS = ("quartz2", "c3p0", "slf4j-api", "postgresql")


@RECIPE.check("cluster")
def cluster(context: Context) -> None:
    with zipfile.ZipFile(context.installation / "usr/share/java/quartz2.jar") as jar:
        context.database.sql(jar.read("org/quartz/impl/jdbcjobstore/tables_postgres.sql").decode())
    context.database.sql("CREATE TABLE fired (job text)")
    # A library that the machine has is not unpacked again.
    path = ":".join(f"{root}/usr/share/java/{name}.jar" for root in (context.installation, "") for name in JARS)
    url = f"jdbc:postgresql://{HOST}:{context.database.port}/{context.database.name}?user={USER}"
    context.run("java", "-XX:TieredStopAtLevel=1", "--class-path", path, "Cluster.java", url)
    context.expect_sql("SELECT count(*), count(DISTINCT job) FROM fired", "40|40")
    context.expect_sql("SELECT (SELECT count(*) FROM qrtz_triggers), count(*) FROM qrtz_scheduler_state", "0|2")
