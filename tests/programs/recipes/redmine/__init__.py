"""Redmine on Rails 6.1: its migrations, then its web server, through the REST API and the HTML pages."""

from programs.installers import Debian
from programs.recipe import Context, Recipe, Step, expect_in

from . import application

RECIPE = Recipe(
    Debian(("dbconfig-no-thanks", "redmine-pgsql", "redmine=5.0.4-*"), private="ruby|redmine|^(rake|racc)$")
)

PROJECT = "Lighthouse"
ISSUE = "Replace the lantern"
SUBTASK = "Order a lens"
COMMENT = "Climbed the stairs"

# The check's name, the page, and text from the database that the page must show.
PAGES = (
    ("projects", "/projects", PROJECT),
    ("overview", "/projects/lighthouse", "2:30"),
    ("issues", "/issues", ISSUE),
    ("issues-by-spent-time", "/issues?set_filter=1&c[]=subject&c[]=spent_hours&sort=spent_hours:desc", "2:30"),
    ("issue", "/issues/{issue}", SUBTASK),
    ("issue-report", "/projects/lighthouse/issues/report", "Bug"),
    ("gantt", "/issues/gantt", ISSUE),
    ("calendar", "/issues/calendar", ISSUE),
    ("search", "/search?q=lantern", "Replace the "),
    ("activity", "/activity", ISSUE),
    ("time-entries", "/time_entries", COMMENT),
)


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    application.configure(context)
    context.run("ruby", "bin/rake", "db:migrate", timeout=900)
    migrations = len(list(context.folder.glob("db/migrate/*.rb")))
    context.expect_sql("SELECT count(*) FROM schema_migrations", str(migrations))


@RECIPE.check("default-data", after=migrate)
def default_data(context: Context) -> None:
    # The task prints an error but exits with 0 when it fails.
    expect_in("data loaded", context.run("ruby", "bin/rake", "redmine:load_default_data"), "load_default_data")
    context.expect_sql("SELECT name FROM trackers ORDER BY position", "Bug\nFeature\nSupport")


@RECIPE.check("create-project", after=default_data)
def create_project(context: Context) -> None:
    application.start(context)
    application.create(context, "projects", "project", name=PROJECT, identifier="lighthouse", is_public=True)
    context.expect_sql("SELECT name, lft, rgt FROM projects", f"{PROJECT}|1|2")


@RECIPE.check("create-issue", after=create_project)
def create_issue(context: Context) -> None:
    today = context.database.sql("SELECT current_date")
    common = {"project_id": "lighthouse", "start_date": today, "due_date": today}
    parent = application.create(context, "issues", "issue", subject=ISSUE, **common)
    application.create(context, "issues", "issue", subject=SUBTASK, parent_issue_id=parent["id"], **common)
    context.expect_sql("SELECT subject, lft, rgt FROM issues ORDER BY lft", f"{ISSUE}|1|4\n{SUBTASK}|2|3")


@RECIPE.check("log-time", after=create_issue)
def log_time(context: Context) -> None:
    activity = context.database.sql("SELECT id FROM enumerations WHERE name = 'Development'")
    entry = {"issue_id": parent_issue(context), "hours": 2.5, "activity_id": activity, "comments": COMMENT}
    application.create(context, "time_entries", "time_entry", **entry)
    context.expect_sql("SELECT hours, comments FROM time_entries", f"2.5|{COMMENT}")


def parent_issue(context: Context) -> str:
    return context.database.sql("SELECT id FROM issues WHERE parent_id IS NULL")


def page_shows(path: str, text: str) -> Step:
    def step(context: Context) -> None:
        expect_in(text, application.request(context, "GET", path.format(issue=parent_issue(context))), path)

    return step


for name, path, text in PAGES:
    RECIPE.check(f"page-{name}", after=log_time)(page_shows(path, text))


@RECIPE.check("destroy-project", after=create_issue)
def destroy_project(context: Context) -> None:
    application.request(context, "DELETE", "/projects/lighthouse.json")
    for table in ("projects", "issues", "time_entries", "enabled_modules"):
        context.expect_sql(f"SELECT count(*) FROM {table}", "0")
