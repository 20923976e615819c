"""Shows a console in Chromium, and tells what the page says.

    console.py URL [DIRECTORY]

Each line of the standard input is a command, and is answered by one line:

    until SCRIPT     waits until this expression is true in the page; answers with the milliseconds that this took
    key NAME         presses Tab or Enter
    look NAME        checks that the page fits a desk and a phone, light and dark; with a DIRECTORY, leaves pictures there
"""

import base64
import json
import os
import subprocess
import sys
import tempfile
import time

PATIENCE = 60


class Browser:
    """Speaks the protocol of the developer tools over two pipes."""

    def __init__(self, profile):
        flags = """--headless --no-sandbox --disable-gpu --disable-quic --no-first-run --disable-background-networking --disable-component-update
            --disable-sync --disable-dev-shm-usage --hide-scrollbars --no-proxy-server --remote-debugging-pipe""".split()
        flags += [f"--user-data-dir={profile}", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
        line = ["sh", "-c", 'exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh", *flags]
        self.process = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.received, self.number, self.session, self.complaints = b"", 0, {}, []
        page = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **page)
        self.call("Runtime.enable")
        self.call("Log.enable")

    def call(self, method, **params):
        self.number += 1
        self.process.stdin.write(json.dumps({"id": self.number, "method": method, "params": params, **self.session}).encode() + b"\0")
        while True:
            while b"\0" not in self.received:
                more = self.process.stdout.read(1 << 20)
                assert more, "Chromium has ended"
                self.received += more
            text, self.received = self.received.split(b"\0", 1)
            message = json.loads(text)
            if message.get("id") == self.number:
                assert "result" in message, message
                return message["result"]
            is_refusal = message.get("method") == "Log.entryAdded" and message["params"]["entry"]["source"] == "security"
            if is_refusal or message.get("method") == "Runtime.exceptionThrown":
                self.complaints.append(message)

    def value(self, script):
        return self.call("Runtime.evaluate", expression=script, returnByValue=True)["result"].get("value")

    def until(self, script):
        began = time.monotonic()
        while not self.value(f"Boolean({script})"):
            assert time.monotonic() - began < PATIENCE, f"not {script}:\n{self.value('document.body.innerText')}\n{self.complaints}"
            time.sleep(0.02)
        return round((time.monotonic() - began) * 1000)

    def key(self, name):
        keys = {"Tab": {"windowsVirtualKeyCode": 9}, "Enter": {"windowsVirtualKeyCode": 13, "text": "\r"}}
        for kind in ["keyDown", "keyUp"]:
            self.call("Input.dispatchKeyEvent", type=kind, key=name, **keys[name])

    def look(self, name):
        for width, scheme in [(360, "dark"), (1280, "light")]:
            self.call("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1, mobile=False)
            self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
            assert self.value("document.documentElement.scrollWidth") <= width, f"{name} is wider than {width}"
            red = self.value("Number(getComputedStyle(document.body).color.match(/\\d+/)[0])")
            assert (red > 128) == (scheme == "dark"), f"the letters are not for a {scheme} page"
            for directory in sys.argv[2:]:
                with open(os.path.join(directory, f"{name}-{width}.png"), "wb") as picture:
                    picture.write(base64.b64decode(self.call("Page.captureScreenshot", captureBeyondViewport=True)["data"]))


with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
    browser = Browser(profile)
    try:
        browser.call("Page.navigate", url=sys.argv[1])
        for line in sys.stdin:
            command, argument = line.strip().split(" ", 1)
            answer = {"until": browser.until, "key": browser.key, "look": browser.look}[command](argument)
            assert not browser.complaints, browser.complaints
            print(answer or 0, flush=True)
    finally:
        browser.process.terminate()
        browser.process.wait()
