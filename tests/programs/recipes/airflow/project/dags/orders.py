"""A DAG whose first task hands a value to the second."""

from airflow.sdk import dag, task


@task
def fetch() -> list[dict[str, int]]:
    return [{"amount": 40}, {"amount": 2}]


@task
def total(rows: list[dict[str, int]]) -> int:
    return sum(row["amount"] for row in rows)


@dag(schedule=None)
def orders() -> None:
    total(fetch())


orders()
