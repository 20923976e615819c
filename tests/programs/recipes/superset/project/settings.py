import os

SQLALCHEMY_DATABASE_URI = os.environ["DATABASE_URL"]
SECRET_KEY = "only for this temporary database, which holds no secrets"
WTF_CSRF_ENABLED = False
TALISMAN_ENABLED = False
