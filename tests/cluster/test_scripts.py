"""The scripts of the chart's Jobs, with mocks of quorate-admin and wget."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from .checks import CHART

MOCKS = {
    "quorate-admin": """case $1 in
        gridBalance) echo "$LISTING"; exit "${STATUS:-0}" ;;
        gridDisplay) exit 1 ;;
        *) echo "$*" >>"$CALLS" ;;
    esac""",
    "wget": """case $* in *"http://${UNREADY:-none}.q-peers:7520/ready") exit 1 ;; esac""",
}


def run(script, **variables):
    """Returns the exit code, the commands that change the grid, and the error output."""
    with tempfile.TemporaryDirectory() as folder:
        for name, text in MOCKS.items():
            Path(folder, name).write_text(f"#!/bin/sh\n{text}\n")
            Path(folder, name).chmod(0o755)
        calls = Path(folder, "calls")
        calls.touch()
        variables |= {"PATH": f"{folder}:{os.environ['PATH']}", "CALLS": str(calls)}
        command = ["sh", CHART / "files" / script]
        ended = subprocess.run(command, env=variables, capture_output=True, text=True, check=False, timeout=60)
        return ended.returncode, calls.read_text().splitlines(), ended.stderr


def before_change(statuses, name="q-{}.instance1", **variables):
    rows = [f"{name.format(ordinal)}  {status}  1  0" for ordinal, status in enumerate(statuses.split())]
    listing = "\n".join(["Moves: none", "", "Instance  Status  Elements  Leaders", *rows])
    defaults = {"SETS": "q", "PODS": "3", "DOMAIN": "q-peers", "RESTARTS": "true", "LISTING": listing}
    return run("before-change.sh", **defaults | variables)


class BeforeChange(unittest.TestCase):
    def test_a_pod_that_is_up_but_unready_blocks_restarts(self):
        code, calls, errors = before_change("up up up up", UNREADY="q-1")
        self.assertEqual((code, calls), (1, []))
        self.assertIn("not ready: q-1", errors)

    def test_a_pod_that_is_down_blocks_restarts(self):
        self.assertIn("down already: q-0", before_change("down up up")[2])

    def test_the_last_pod_may_be_down(self):
        self.assertEqual(before_change("up up down", UNREADY="q-2"), (0, [], ""))

    def test_readiness_is_ignored_without_restarts(self):
        self.assertEqual(before_change("up up up", UNREADY="q-0", RESTARTS="false"), (0, [], ""))

    def test_data_leaves_removed_pods_of_any_instance_name(self):
        calls = ["instanceDelete q-3.db-1", "instanceDelete q-4.db-1", "modelApply -wait=604800"]
        self.assertEqual(before_change("up up up up down", name="q-{}.db-1"), (0, calls, ""))

    def test_a_listing_without_the_pods_fails(self):
        self.assertEqual(before_change("up up up up", name="other-{}.instance1")[:2], (1, []))

    def test_only_a_single_pod_may_be_unreachable(self):
        self.assertEqual([before_change("", STATUS="3", PODS=pods)[0] for pods in ("1", "3")], [0, 1])


class Create(unittest.TestCase):
    def test_only_the_job_of_the_last_installation_or_upgrade_creates_a_grid(self):
        for own, last, creates in [("", None, True), ("a", "a", True), ("", "a", False), ("a", "b", False)]:
            token = {"LAST_TOKEN": last} if last else {}
            ended = run("create.sh", GRID="q", K="1", OWN_TOKEN=own, **token)
            self.assertEqual(ended, (0, ["gridCreate q -k 1"] if creates else [], ""))
