"""Sets up Debian's Redmine in the scratch folder, and sends requests to its web server."""

import http.client
import json
import os
import secrets
import shutil
from typing import Any

from harness.ports import HOST
from harness.process import HarnessError
from harness.servers import USER
from programs.recipe import Context


def configure(context: Context) -> None:
    """Does the work of the package's install script, with the scratch folder in place of /etc and /var."""
    usr = context.installation / "usr"
    # These names are links into /etc and /var.
    links = shutil.ignore_patterns("instances", "Gemfile.lock", "database.yml")
    shutil.copytree(usr / "share/redmine", context.folder, symlinks=True, ignore=links, dirs_exist_ok=True)
    instance = context.folder / "instances/default"
    for name in ("config", "log", "tmp", "files"):
        (instance / name).mkdir(parents=True)
    database = context.database
    address = {"adapter": "postgresql", "host": HOST, "port": database.port, "username": USER}
    (instance / "config/database.yml").write_text(json.dumps({"production": address | {"database": database.name}}))
    (instance / "config/secret_key.txt").write_text(secrets.token_hex())
    (context.folder / "Gemfile.local").write_text('gem "pg"\ngem "webrick"\n')

    def paths(*patterns: str) -> str:
        return os.pathsep.join(str(path) for pattern in patterns for path in sorted(usr.glob(pattern)))

    context.environment |= {
        "RUBYLIB": paths(
            "lib/*/ruby/vendor_ruby/3.*", "lib/ruby/vendor_ruby", "lib/ruby/3.*", "lib/*-linux-gnu*/ruby/3.*"
        ),
        "GEM_PATH": paths("lib/ruby/gems/*", "share/rubygems-integration/*", "lib/*/rubygems-integration/*"),
        "GEM_HOME": str(context.folder / "gems"),
        "RAILS_ENV": "production",
        "REDMINE_LANG": "en",
        "SCHEMA": os.devnull,
    }
    context.run("ruby", usr / "bin/bundle", "install", "--local", "--quiet")


def start(context: Context) -> None:
    api_key = context.run("ruby", "bin/rails", "runner", "enable_api.rb").split()[-1]
    port = context.ports.take()
    context.environment |= {"REDMINE_PORT": str(port), "REDMINE_API_KEY": api_key}
    context.serve(port, "ruby", "bin/rails", "server", "--using=webrick", f"--binding={HOST}", f"--port={port}")


def request(context: Context, method: str, path: str, body: object = None) -> str:
    """Returns the response body. The API runs as the administrator; pages are served to an anonymous visitor."""
    headers = {"Content-Type": "application/json", "X-Redmine-API-Key": context.environment["REDMINE_API_KEY"]}
    log = context.folder / "instances/default/log/production.log"
    logged = log.stat().st_size
    connection = http.client.HTTPConnection(HOST, int(context.environment["REDMINE_PORT"]), timeout=120)
    try:
        connection.request(method, path, json.dumps(body) if body else None, headers if ".json" in path else {})
        response = connection.getresponse()
        text = response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        raise HarnessError(f"{method} {path}: {error}") from error
    finally:
        connection.close()
    if response.status not in (200, 201, 204):
        cause = log.read_bytes()[logged:].decode(errors="replace")
        raise HarnessError(f"{method} {path} returned {response.status}\n{cause}\n{text}")
    return text


def create(context: Context, collection: str, kind: str, **attributes: object) -> dict[str, Any]:
    """Creates an object through the REST API and returns it."""
    created: dict[str, Any] = json.loads(request(context, "POST", f"/{collection}.json", {kind: attributes}))[kind]
    return created
