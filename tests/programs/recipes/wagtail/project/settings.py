import os

from cms.settings.dev import *  # noqa: F403
from cms.settings.dev import INSTALLED_APPS

DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
INSTALLED_APPS = list(dict.fromkeys([*INSTALLED_APPS, "django.contrib.postgres"]))
WAGTAIL_ENABLE_UPDATE_CHECK = False
