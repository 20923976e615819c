"""Wagtail, a CMS on Django: its migrations, publishing a page, and its search backend on tsvector and GIN."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    context.run("wagtail", "start", "cms", ".")
    context.environment |= {"DJANGO_SETTINGS_MODULE": "settings"}
    context.run("python", "manage.py", "migrate")
    context.expect_sql("SELECT title FROM wagtailcore_page ORDER BY depth", "Root\nHome")


@RECIPE.check("publish-and-search", after=migrate)
def publish_and_search(context: Context) -> None:
    context.run("python", "pages.py")
