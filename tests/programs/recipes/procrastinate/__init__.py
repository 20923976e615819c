"""procrastinate, a job queue that consists of PL/pgSQL functions, triggers and data-modifying CTEs."""

from programs.installers import Pip
from programs.recipe import Context, Recipe, expect_equal, expect_in

RECIPE = Recipe(Pip())

JOBS = 20


def procrastinate(context: Context, *arguments: str) -> str:
    context.environment |= {"PROCRASTINATE_APP": "tasks.app", "PYTHONPATH": str(context.folder)}
    return context.run("procrastinate", *arguments)


def expect_events(context: Context, task: str, expected: str) -> None:
    """Only triggers write the events."""
    context.expect_sql(
        "SELECT string_agg(type::text, ' ' ORDER BY e.id) FROM procrastinate_events e"
        f" JOIN procrastinate_jobs j ON j.id = job_id WHERE task_name = '{task}'",
        expected,
    )


@RECIPE.check("schema")
def schema(context: Context) -> None:
    procrastinate(context, "schema", "--apply")
    expect_in("Found procrastinate_jobs table: OK", procrastinate(context, "healthchecks"), "the health check")


@RECIPE.check("run-job", after=schema)
def run_job(context: Context) -> None:
    procrastinate(context, "defer", "square", '{"n": 7}')
    context.expect_sql("SELECT status, args FROM procrastinate_jobs", 'todo|{"n": 7}')
    expect_equal(procrastinate(context, "worker", "--one-shot").split(), ["49"], "the worker's output")
    context.expect_sql("SELECT status, attempts FROM procrastinate_jobs", "succeeded|1")
    expect_events(context, "square", "deferred started succeeded")


@RECIPE.check("retry", after=schema)
def retry(context: Context) -> None:
    procrastinate(context, "defer", "fail_once")
    # The first worker may stop before the retry is due.
    for _ in range(2):
        procrastinate(context, "worker", "--one-shot")
    context.expect_sql("SELECT status, attempts FROM procrastinate_jobs WHERE task_name = 'fail_once'", "succeeded|2")
    expect_events(context, "fail_once", "deferred started scheduled deferred_for_retry started succeeded")


@RECIPE.check("concurrent-jobs", after=run_job)
def concurrent_jobs(context: Context) -> None:
    context.run("python", "defer.py", str(JOBS))
    squares = procrastinate(context, "worker", "--one-shot", "--concurrency=4", "--delete-jobs=successful").split()
    expect_equal(sorted(map(int, squares)), [n * n for n in range(JOBS)], "the workers' output")
    context.expect_sql("SELECT count(*) FROM procrastinate_jobs WHERE queue_name = 'batch'", "0")
