"""Logs runs, searches them, or registers a model."""

import sys

import mlflow

client = mlflow.MlflowClient()
experiment = mlflow.set_experiment("forests").experiment_id

if sys.argv[1] == "log":
    for depth in (2, 3, 1):
        with mlflow.start_run(run_name=f"depth-{depth}"):
            mlflow.log_param("depth", depth)
            for step in range(3):
                mlflow.log_metric("score", depth * step, step=step)
elif sys.argv[1] == "search":
    runs = client.search_runs([experiment], "metrics.score > 3", order_by=["metrics.score DESC"])
    assert [run.data.params["depth"] for run in runs] == ["3", "2"]
    print(*(run.info.run_name for run in runs))
else:
    client.create_registered_model("forest")
    for run in client.search_runs([experiment], order_by=["metrics.score"], max_results=2):
        version = client.create_model_version("forest", f"{run.info.artifact_uri}/model", run.info.run_id)
    client.set_registered_model_alias("forest", "best", version.version)
    print(client.get_model_version_by_alias("forest", "best").version)
