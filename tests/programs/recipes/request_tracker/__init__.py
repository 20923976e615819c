"""Request Tracker: its setup, tickets of a user with limited rights, full-text search, and its validator."""

import re

from programs.installers import Debian
from programs.recipe import Context, Recipe

RECIPE = Recipe(
    Debian(("dbconfig-no-thanks", "rt5-db-postgresql", "request-tracker5=5.0.3+*"), private="^rt5|^request-")
)


def configure(context: Context) -> None:
    """Replaces the module that holds RT's absolute paths with one that points into the installation."""
    context.use_perl_libraries()
    library = context.installation / "usr/share/request-tracker5/lib"
    paths = (library / "RT/Generated.pm").read_text()
    paths = re.sub(r"'/(?=var/|usr/local/|etc/)", f"'{context.folder}/", paths)
    (context.folder / "RT").mkdir()
    (context.folder / "RT/Generated.pm").write_text(paths.replace("'/usr/", f"'{context.installation}/usr/"))
    context.environment["PERL5LIB"] = f"{context.folder}:{library}:{context.environment['PERL5LIB']}"
    context.environment["RT_SITE_CONFIG"] = str(context.folder / "RT_SiteConfig.pm")


@RECIPE.check("setup")
def setup(context: Context) -> None:
    configure(context)
    context.run(
        "rt-setup-database-5", "--action=init", "--skip-create", "--dba=postgres", "--dba-password=", timeout=900
    )
    context.expect_sql("SELECT name FROM queues ORDER BY id", "General\n___Approvals")


@RECIPE.check("tickets", after=setup)
def tickets(context: Context) -> None:
    context.run("perl", "tickets.pl", "work")
    context.expect_sql("SELECT id, effectiveid, status FROM tickets WHERE id < 3 ORDER BY id", "1|1|resolved\n2|2|new")


@RECIPE.check("full-text", after=tickets)
def full_text(context: Context) -> None:
    options = ["--table=AttachmentsIndex", "--column=ContentIndex", "--index-type=GIN"]
    context.run("rt-setup-fulltext-index-5", "--dba=postgres", "--dba-password=none", *options)
    with (context.folder / "RT_SiteConfig.pm").open("a") as file:
        file.write("Set(%FullTextSearch, Enable => 1, Indexed => 1,")
        file.write(" Table => 'AttachmentsIndex', Column => 'ContentIndex');\n1;\n")
    context.run("rt-fulltext-indexer-5")
    context.run("perl", "tickets.pl", "search")


@RECIPE.check("validator", after=tickets)
def validator(context: Context) -> None:
    context.run("rt-validator-5", "--check")
