"""JSON requests to a program under test on the loopback address."""

import contextlib
import http.client
import json

from .ports import HOST
from .process import HarnessError


def request(method: str, port: int, path: str, body: object = None, token: str | None = None) -> object:
    """Returns the decoded response, or None if it is empty. Raises HarnessError unless the status is 2xx."""
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    try:
        with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=60)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        raise HarnessError(f"{method} {path} failed: {error}") from error
    if response.status >= 300:
        raise HarnessError(f"{method} {path} answered {response.status}\n{text}")
    return json.loads(text) if text else None
