"""Runs a study, or deletes it."""

import os
import sys

import optuna

STORAGE = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg2:")


def distance(trial: optuna.Trial) -> float:
    return (trial.suggest_float("x", -10, 10) - 2) ** 2


if sys.argv[1] == "optimize":
    study = optuna.create_study(study_name="parabola", storage=STORAGE)
    study.optimize(distance, n_trials=20, n_jobs=4)
    assert study.best_value == min(trial.values[0] for trial in study.trials)
else:
    optuna.delete_study(study_name="parabola", storage=STORAGE)
