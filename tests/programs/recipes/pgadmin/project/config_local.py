"""A desktop pgAdmin that keeps its files in the current folder and contacts only the server that it is given."""

import os

DATA_DIR = os.path.abspath("data")
SERVER_MODE = False
UPGRADE_CHECK_ENABLED = False
AUTO_DISCOVER_SERVERS = False
LLM_ENABLED = False
USE_OS_SECRET_STORAGE = False
MASTER_PASSWORD_REQUIRED = False
