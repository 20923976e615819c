"""Django: generated migrations, a JSONField and the test runner, through manage.py."""

from programs.installers import Pip
from programs.recipe import Context, Recipe, expect_in

RECIPE = Recipe(Pip())

UNIQUE_CONSTRAINTS = "SELECT count(*) FROM pg_constraint WHERE conrelid = 'shop_pair'::regclass AND contype = 'u'"


def manage(context: Context, *arguments: str) -> str:
    return context.run("python", "manage.py", *arguments)


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    manage(context, "makemigrations", "shop")
    manage(context, "migrate")
    context.expect_sql(UNIQUE_CONSTRAINTS, "1")
    context.expect_sql("SELECT count(*) FROM auth_permission WHERE codename LIKE '%pair'", "4")


@RECIPE.check("test", after=migrate)
def test(context: Context) -> None:
    expect_in("Found 1 test(s)", manage(context, "test", "--noinput"), "manage.py test")
    context.expect_sql(f"SELECT count(*) FROM pg_database WHERE datname = 'test_{context.database.name}'", "0")


@RECIPE.check("json-field", after=migrate)
def json_field(context: Context) -> None:
    manage(context, "shell", "--command=import documents")
    context.expect_sql("SELECT data FROM shop_document WHERE name = 'empty'", '{"title": "empty"}')


@RECIPE.check("remove-unique-together", after=migrate)
def remove_unique_together(context: Context) -> None:
    models = context.folder / "shop/models.py"
    models.write_text(models.read_text().partition("    class Meta:")[0])
    manage(context, "makemigrations", "shop")
    manage(context, "migrate")
    context.expect_sql(UNIQUE_CONSTRAINTS, "0")
    context.expect_sql("INSERT INTO shop_pair (a, b) VALUES (1, 2), (1, 2) RETURNING a", "1\n1")
