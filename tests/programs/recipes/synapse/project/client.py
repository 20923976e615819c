import json
import os
import sys
import urllib.request
from pathlib import Path

TOKEN = Path("token")
MESSAGES = ["The elections were held", "Nothing to see here", "An election needs a quorum"]


def call(method, path, body=None):
    headers = {"Authorization": f"Bearer {TOKEN.read_text()}"} if TOKEN.exists() else {}
    url = f"http://127.0.0.1:{os.environ['PORT']}/_matrix/client/v3/{path}"
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(url, data, headers, method=method), timeout=60) as response:
        return json.load(response)


def chat():
    account = call("POST", "register", {"username": "ada", "password": "secret", "auth": {"type": "m.login.dummy"}})
    TOKEN.write_text(account["access_token"])
    room = call("POST", "createRoom", {"name": "General"})["room_id"]
    for number, text in enumerate(MESSAGES):
        call("PUT", f"rooms/{room}/send/m.room.message/{number}", {"msgtype": "m.text", "body": text})
    events = call("GET", "sync")["rooms"]["join"][room]["timeline"]["events"]
    assert [event["content"]["body"] for event in events if event["type"] == "m.room.message"] == MESSAGES


def search():
    answer = call("POST", "search", {"search_categories": {"room_events": {"search_term": "election"}}})
    found = answer["search_categories"]["room_events"]
    assert {hit["result"]["content"]["body"] for hit in found["results"]} == {MESSAGES[0], MESSAGES[2]}, found
    assert set(found["highlights"]) == {"election", "elections"}, found


{"chat": chat, "search": search}[sys.argv[1]]()
