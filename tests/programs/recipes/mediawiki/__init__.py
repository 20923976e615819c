"""MediaWiki: its installer and updater, and edits that run jobs and fill its text search columns."""

from harness.ports import HOST
from harness.servers import USER
from programs.installers import Debian
from programs.recipe import Context, Recipe, expect_in

PACKAGES = ("mediawiki=1:1.39.*", "mediawiki-classes", "php-cli", "php-pgsql", "php-intl", "php-mbstring", "php-xml")
RECIPE = Recipe(Debian(PACKAGES, private="mediawiki|php"))

EXTENSIONS = ("ctype", "dom", "fileinfo", "iconv", "intl", "mbstring", "pgsql", "xml", "xmlreader")
SEARCH = """$engine = MediaWiki\\MediaWikiServices::getInstance()->newSearchEngine(); \
foreach ($engine->searchText('jumping dogs') as $found) echo 'found ', $found->getTitle();
"""


def maintenance(context: Context, script: str, *arguments: str, given: str = "") -> str:
    """Runs a maintenance script with `given` as its input."""
    wiki, modules = context.installation / "usr/share/mediawiki", next(context.installation.glob("usr/lib/php/20*"))
    context.environment["MW_INSTALL_PATH"] = str(wiki)
    (context.folder / "input").write_text(given)
    php = ["php8.2", "-n", *(f"-dextension={modules / name}.so" for name in EXTENSIONS)]
    settings = [] if script == "install" else [f"--conf={context.folder}/LocalSettings.php"]
    command = [*php, f"{wiki}/maintenance/{script}.php", *settings, *arguments]
    return context.run("sh", "-c", 'exec "$@" < input', "sh", *command)


@RECIPE.check("install")
def install(context: Context) -> None:
    database = context.database
    address = ("--dbtype=postgres", f"--dbserver={HOST}", f"--dbport={database.port}", f"--dbname={database.name}")
    users = (f"--dbuser={USER}", "--dbpass=unused", "--pass=A-long-password-9")
    maintenance(context, "install", *address, *users, f"--confpath={context.folder}", "Wiki", "Admin")
    with (context.folder / "LocalSettings.php").open("a") as settings:
        settings.write("$wgPingback = false;\n")
    maintenance(context, "update", "--quick")
    context.expect_sql("SELECT page_title FROM mediawiki.page", "Main_Page")


@RECIPE.check("edit", after=install)
def edit(context: Context) -> None:
    for text in ("A [[Fox]] jumps.", "A [[Fox]] and a [[Dog]] jump. [[Category:Animals]]"):
        maintenance(context, "edit", "--user=Admin", "Story", given=text)
    maintenance(context, "moveBatch", "--u=Admin", given="Story|Tale")
    maintenance(context, "runJobs")
    context.expect_sql("SELECT page_title FROM mediawiki.page WHERE page_is_redirect = 1", "Story")
    context.expect_sql("SELECT cat_title, cat_pages FROM mediawiki.category", "Animals|1")
    expect_in("found Tale", maintenance(context, "eval", given=SEARCH), "the search")
