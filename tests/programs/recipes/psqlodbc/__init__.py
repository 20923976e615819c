"""psqlODBC under unixODBC: the isql prompt, and pyodbc with parameters, ODBC's escapes and its catalog functions."""

from harness.ports import HOST
from harness.servers import USER
from programs.installers import Debian
from programs.recipe import Context, Recipe, Step, expect_in

RECIPE = Recipe(Debian(("odbc-postgresql=1:13.02.*", "unixodbc", "python3-pyodbc"), private="odbc"))


@RECIPE.check("isql")
def isql(context: Context) -> None:
    driver = next(context.installation.glob("usr/lib/*/odbc/psqlodbcw.so"))
    address = f"Server={HOST};Port={context.database.port};Database={context.database.name};UID={USER}"
    context.environment |= {
        "CONNECTION": f"Driver={driver};{address};BoolsAsChar=0",
        "PYTHONPATH": str(context.installation / "usr/lib/python3/dist-packages"),
    }
    output = context.run("sh", "-c", 'isql -b -v -d, -k "$CONNECTION" < schema.sql')
    expect_in("customer,name,12,varchar,40", output, "the columns that isql lists")


def client(part: str) -> Step:
    def step(context: Context) -> None:
        context.run("python3", "client.py", part)

    return step


for name in ("values", "transactions", "escapes", "catalog"):
    RECIPE.check(name, after=isql)(client(name))
