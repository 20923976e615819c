"""Sqitch, which runs change scripts through psql and keeps its registry through DBD::Pg."""

from programs.installers import Debian
from programs.recipe import Context, Recipe, expect_in

RECIPE = Recipe(Debian(("sqitch=1.3.1-*", "libdbd-pg-perl"), private="^sqitch$"))

# The scripts of each change: deploy, revert and verify.
CHANGES = {
    "shop": ("CREATE SCHEMA shop", "DROP SCHEMA shop", "SELECT has_schema_privilege('shop', 'usage')"),
    "item": ("CREATE TABLE shop.item (id int PRIMARY KEY)", "DROP TABLE shop.item", "TABLE shop.item"),
    "price": ("ALTER TABLE shop.item ADD price int", "ALTER TABLE shop.item DROP price", "SELECT price FROM shop.item"),
}


def sqitch(context: Context, *arguments: str) -> str:
    return context.run("sqitch", "--no-pager", *arguments)


@RECIPE.check("deploy")
def deploy(context: Context) -> None:
    context.use_perl_libraries()
    context.environment |= {
        "SQITCH_FULLNAME": "Ann",
        "SQITCH_EMAIL": "ann@example.test",
        "SQITCH_SYSTEM_CONFIG": str(context.folder / "system.conf"),
    }
    sqitch(context, "init", "shop", "--engine=pg")
    context.environment["SQITCH_TARGET"] = f"db:{context.database.url}"
    templates = f"--template-directory={context.installation}/etc/sqitch/templates"
    requirements: list[str] = []
    for name, scripts in CHANGES.items():
        sqitch(context, "add", name, f"--note=Add {name}", templates, *requirements)
        requirements.append(f"--requires={name}")
        for kind, script in zip(("deploy", "revert", "verify"), scripts, strict=True):
            (context.folder / kind / f"{name}.sql").write_text(f"BEGIN; {script}; COMMIT;\n")
    sqitch(context, "tag", "v1", "--note=First release")
    sqitch(context, "deploy", "--verify")
    context.expect_sql("SELECT change FROM sqitch.changes ORDER BY committed_at", "shop\nitem\nprice")


@RECIPE.check("inspect", after=deploy)
def inspect(context: Context) -> None:
    expect_in("Nothing to deploy", sqitch(context, "status", "--show-changes", "--show-tags"), "status")
    expect_in("Verify successful", sqitch(context, "verify"), "verify")
    expect_in("Check successful", sqitch(context, "check"), "check")
    expect_in("Add price", sqitch(context, "log", "--format=full", "--change-pattern=^p"), "log")
    expect_in("up-to-date", sqitch(context, "upgrade"), "upgrade")


@RECIPE.check("revert", after=deploy)
def revert(context: Context) -> None:
    sqitch(context, "rebase", "-y", "--onto=shop")
    sqitch(context, "revert", "-y")
    context.expect_sql("SELECT event, count(*) FROM sqitch.events GROUP BY 1 ORDER BY 1", "deploy|5\nrevert|5")
    context.expect_sql("SELECT to_regnamespace('shop') IS NULL", "t")
