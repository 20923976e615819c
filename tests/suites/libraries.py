"""How to run each library's suite. The tests come from its source distribution, and stay outside the repository."""

import re
import tarfile
from collections.abc import Callable
from pathlib import Path

from harness.cache import cached
from harness.ports import HOST
from harness.process import Command, run
from harness.servers import USER, Database
from programs.installers import Pip

HERE = Path(__file__).parent
DJANGO_MODULES = ["queries", "expressions", "aggregation", "schema", "migrations", "transactions"]

# Takes the database, a scratch folder and a selection of tests. Returns a command that writes `results.xml` there.
Launcher = Callable[[Database, Path, list[str]], tuple[Command, Path]]


def python() -> Path:
    installer = Pip()
    return cached("suites/python", installer.key(HERE), lambda target: installer.install(HERE, target)) / "bin/python"


def source(library: str) -> Path:
    """The unpacked source distribution, of the version that requirements.txt pins."""
    (pin,) = re.findall(rf"(?mi)^{library}==.*$", (HERE / "requirements.txt").read_text())

    def download(target: Path) -> None:
        run([python(), "-m", "pip", "download", "--no-deps", f"--no-binary={library}", "--dest", target, pin])
        (archive,) = target.glob("*.tar.gz")
        with tarfile.open(archive) as files:
            files.extractall(target, filter="data")

    (folder,) = (path for path in cached(f"suites/{library}", pin, download).iterdir() if path.is_dir())
    return folder


def django(database: Database, scratch: Path, selection: list[str]) -> tuple[Command, Path]:
    """Django creates its two test databases itself."""
    server = {"ENGINE": "django.db.backends.postgresql", "HOST": HOST, "PORT": database.port, "USER": USER}
    settings = {
        "DATABASES": {"default": server | {"NAME": "django"}, "other": server | {"NAME": "django_other"}},
        "SECRET_KEY": "test",
        "PASSWORD_HASHERS": ["django.contrib.auth.hashers.MD5PasswordHasher"],
        "DEFAULT_AUTO_FIELD": "django.db.models.AutoField",
        "USE_TZ": False,
        "TEST_RUNNER": "xmlrunner.extra.djangotestrunner.XMLTestRunner",
        "TEST_OUTPUT_DIR": str(scratch),
        "TEST_OUTPUT_FILE_NAME": "results.xml",
    }
    (scratch / "suite_settings.py").write_text("".join(f"{name} = {value!r}\n" for name, value in settings.items()))
    options = ["--settings=suite_settings", "--noinput", "--parallel=1"]
    return [python(), "runtests.py", *options, *(selection or DJANGO_MODULES)], source("django") / "tests"


def sqlalchemy(database: Database, scratch: Path, selection: list[str]) -> tuple[Command, Path]:
    """The dialect suite expects these two schemas."""
    database.sql("CREATE SCHEMA test_schema; CREATE SCHEMA test_schema_2")
    options = [
        f"--dburi={database.url.replace('postgresql:', 'postgresql+psycopg2:')}",
        f"--junit-xml={scratch}/results.xml",
        "--tb=line",
        "--maxfail=0",
        "-pno:cacheprovider",
        *(["-k", " or ".join(selection)] if selection else []),
    ]
    return [python(), "-m", "pytest", *options, "test/dialect/test_suite.py"], source("sqlalchemy")


LAUNCHERS: dict[str, Launcher] = {"django": django, "sqlalchemy": sqlalchemy}
