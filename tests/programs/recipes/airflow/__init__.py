"""Apache Airflow: its migrations, a DAG whose tasks pass a JSON value, and the scheduler's loop."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    context.environment |= {
        "AIRFLOW_HOME": str(context.folder),
        "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": context.database.url.replace("postgresql:", "postgresql+psycopg2:"),
        "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
        "AIRFLOW__CORE__PARALLELISM": "1",
        "AIRFLOW__USAGE_DATA_COLLECTION__ENABLED": "False",
    }
    context.run("airflow", "db", "migrate")
    context.expect_sql("SELECT pool FROM slot_pool", "default_pool")


@RECIPE.check("run-dag", after=migrate)
def run_dag(context: Context) -> None:
    context.run("airflow", "dags", "reserialize")
    context.run("airflow", "dags", "test", "orders")
    context.expect_sql("SELECT state FROM dag_run", "success")
    context.expect_sql("SELECT value FROM xcom WHERE task_id = 'total' AND key = 'return_value'", "42")


@RECIPE.check("scheduler", after=run_dag)
def scheduler(context: Context) -> None:
    context.run("airflow", "scheduler", "--num-runs=3", "--skip-serve-logs")
    context.expect_sql("SELECT state FROM job WHERE job_type = 'SchedulerJob'", "success")
