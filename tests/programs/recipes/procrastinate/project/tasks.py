"""The application and its tasks."""

import os

import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=os.environ["DATABASE_URL"]))


@app.task(name="square")
async def square(n):
    print(n * n)


@app.task(name="fail_once", retry=1, pass_context=True)
async def fail_once(context):
    if context.job.attempts == 0:
        raise RuntimeError("the first attempt fails")
