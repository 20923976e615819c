"""NetBox's settings. It contacts nothing but the database and Redis."""

import os

ALLOWED_HOSTS = ["*"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
REDIS = {
    purpose: {"HOST": "127.0.0.1", "PORT": int(os.environ["REDIS_PORT"]), "DATABASE": number}
    for number, purpose in enumerate(("tasks", "caching"))
}
SECRET_KEY = "s" * 50
API_TOKEN_PEPPERS = {1: "p" * 50}
CENSUS_REPORTING_ENABLED = False
COPILOT_ENABLED = False
ISOLATED_DEPLOYMENT = True
RELEASE_CHECK_URL = None
