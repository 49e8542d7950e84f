"""Chromium without a window, driven by the DevTools protocol over a pair of pipes.

    process = BrowserProcess(tmp_path)
    async with connected(process) as browser:
        page = await browser.open("http://127.0.0.1:2385/")
        await page.click("a", "Keys")
        await page.until("document.querySelector('.tree')")

Source: https://chromedevtools.github.io/devtools-protocol/
"""

import base64
import fcntl
import json
import os
import shutil
import subprocess
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path
from typing import Any

import trio

from tests.polling import NotInTime
from tests.prerequisites import missing

# The selection's own toString() gains a line break when a block is added after it.
SELECTED = "getSelection().getRangeAt(0).toString()"
# The texts of the elements that reach beyond the right edge of the screen.
OUTSIDE = """[...document.querySelectorAll('main :is(td, a, button, input, .tag), nav > a')]
  .filter((one) => one.getBoundingClientRect().right > innerWidth).map((one) => one.innerText)"""
PROGRAMS = ("chromium", "chromium-browser", "google-chrome")
WAIT_SECONDS = 30.0  # for what a page is to show
FLAGS = (
    *("--headless=new", "--remote-debugging-pipe", "--no-first-run", "--disable-gpu"),
    *("--disable-extensions", "--disable-background-networking", "--disable-sync"),
    *("--disable-component-update", "--disable-default-apps", "--hide-scrollbars"),
    *("--disable-dev-shm-usage", "--force-color-profile=srgb", "--mute-audio"),
    *("--renderer-process-limit=1", "--disable-site-isolation-trials"),
)
_KEY_CODES = {
    "Tab": 9,
    "Enter": 13,
    "Escape": 27,
    "ArrowLeft": 37,
    "ArrowRight": 39,
    "ArrowDown": 40,
}


def program() -> str | None:
    """The browser's path, if there is one."""
    return next((path for name in PROGRAMS if (path := shutil.which(name))), None)


# A promise of a condition's value, once it is true.
_LOOK = """new Promise((done) => {
  const look = () => {
    let found;
    try { found = (CONDITION); } catch {}
    if (found) done(found);
    else setTimeout(look, 20);
  };
  look();
})"""

_KEEP_FILE = """window.file = null;
URL.createObjectURL = (blob) => ((window.file = blob), 'data:,');
void 0"""


class BrowserError(Exception):
    """The page or the browser says so."""


class Browser:
    """Invariant: `_waiting` has a place for each command that was sent and not yet answered."""

    def __init__(
        self,
        process: BrowserProcess,
        sending: trio.abc.SendStream,
        receiving: trio.abc.ReceiveStream,
    ) -> None:
        self._process = process
        self._sending = sending
        self._is_sending = trio.Lock()
        self._receiving = receiving
        self._waiting: dict[int, trio.MemorySendChannel[dict[str, Any]]] = {}

    async def run(self) -> None:
        while data := bytes(await self._receiving.receive_some(1 << 20)):
            *messages, self._process.unread = (self._process.unread + data).split(b"\0")
            for message in map(json.loads, messages):
                if message.get("id") in self._waiting:
                    self._waiting.pop(message["id"]).send_nowait(message)
                elif message.get("method") == "Page.javascriptDialogOpening":
                    await self._agree(message["sessionId"])
                else:
                    self._hear(message)

    async def _agree(self, session: str) -> None:
        """Agree to a question, such as whether to leave.  An open one would block the page."""
        await self._send(session, "Page.handleJavaScriptDialog", {"accept": True})

    async def _send(self, session: str, method: str, parameters: object, number: int = 0) -> None:
        message = {"id": number or next(self._process.numbers), "method": method}
        message |= {"params": parameters, **({"sessionId": session} if session else {})}
        async with self._is_sending:
            await self._sending.send_all(json.dumps(message).encode() + b"\0")

    def _hear(self, event: dict[str, Any]) -> None:
        """Errors of scripts, and what the content policy forbids."""
        session, payload = event.get("sessionId", ""), event.get("params", {})
        match event.get("method"):
            case "Runtime.exceptionThrown":
                details = payload["exceptionDetails"]
                text = details.get("exception", {}).get("description", details["text"])
                self._process.complaints[session].append(text)
            case "Log.entryAdded" if payload["entry"]["source"] in ("security", "javascript"):
                self._process.complaints[session].append(payload["entry"]["text"])

    async def call(self, method: str, session: str = "", **parameters: Any) -> dict[str, Any]:
        """Raises BrowserError."""
        number = next(self._process.numbers)
        sending, receiving = trio.open_memory_channel[dict[str, Any]](1)
        self._waiting[number] = sending
        await self._send(session, method, parameters, number)
        answer = await receiving.receive()
        if "error" in answer:
            raise BrowserError(answer["error"]["message"])
        result: dict[str, Any] = answer["result"]
        return result

    async def open(self, address: str, *, width: int = 1280, height: int = 800) -> Page:
        """A page in a profile of its own, without the cookies of others."""
        context = (await self.call("Target.createBrowserContext"))["browserContextId"]
        target = await self.call("Target.createTarget", url="about:blank", browserContextId=context)
        found = await self.call("Target.attachToTarget", targetId=target["targetId"], flatten=True)
        page = self.page(found["sessionId"])
        for domain in ("Page", "Runtime", "Log"):
            await page.call(f"{domain}.enable")
        await page.resize(width, height)
        await page.go(address)
        return page

    def page(self, session: str) -> Page:
        """One that was opened before."""
        return Page(self, session, self._process.complaints[session])


class Page:
    def __init__(self, browser: Browser, session: str, complaints: list[str]) -> None:
        self._browser = browser
        self.session = session
        self.complaints = complaints  # what scripts and the content policy have said

    async def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        return await self._browser.call(method, self.session, **parameters)

    async def go(self, address: str) -> None:
        await self.call("Page.navigate", url=address)

    async def run(self, script: str) -> Any:
        """The value of an expression; of a promise, what it comes to.  Raises BrowserError."""
        found = await self.call(
            "Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True
        )
        if "exceptionDetails" in found:
            details = found["exceptionDetails"]
            raise BrowserError(details.get("exception", {}).get("description", details["text"]))
        return found["result"].get("value")

    async def until(self, condition: str) -> Any:
        """Wait until an expression is true, over any number of new documents; its value."""
        look = _LOOK.replace("CONDITION", condition)
        with trio.move_on_after(WAIT_SECONDS):
            while True:
                try:
                    return await self.run(look)
                except BrowserError as error:
                    if "context" not in str(error) and "navigated" not in str(error):
                        raise
        shown = await self.run("document.body.innerText")
        raise NotInTime(f"never came: {condition}\n{self.complaints}\n{shown[:3000]}")

    async def shows(self, text: str) -> None:
        """Wait until the page has a text in it."""
        await self.until(f"document.body.innerText.includes({json.dumps(text)})")

    async def click(self, selector: str, text: str = "") -> None:
        """The first such element that has a text in it, once it is there and can be used."""
        await self.until(f"{_find(selector, text)} && ({_find(selector, text)}.click(), true)")

    async def centre(self, selector: str, text: str = "") -> dict[str, float]:
        """The point at which the mouse hits an element, once that can be used."""
        box = await self.until(f"{_find(selector, text)}.getBoundingClientRect().toJSON()")
        return {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}

    async def click_at(self, point: dict[str, float], count: int = 1) -> None:
        """Click with the mouse; `count` is 2 for the second half of a double click."""
        for kind in ("mousePressed", "mouseReleased"):
            mouse = {**point, "button": "left", "clickCount": count}
            await self.call("Input.dispatchMouseEvent", type=kind, **mouse)

    async def download(self, label: str) -> str:
        """Click a button, and return the text of the file that it offers."""
        await self.run(_KEEP_FILE)
        await self.click("button", label)
        return await self.run("file.text()")

    @asynccontextmanager
    async def mouse_held(self, selector: str, text: str = "") -> AsyncIterator[None]:
        """Press the mouse button on an element, and release it at that point after the block."""
        box = await self.until(f"{_find(selector, text)}.getBoundingClientRect().toJSON()")
        mouse = {"x": box["x"] + 5, "y": box["y"] + 5, "button": "left", "clickCount": 1}
        await self.call("Input.dispatchMouseEvent", type="mousePressed", **mouse)
        yield
        await self.call("Input.dispatchMouseEvent", type="mouseReleased", **mouse)

    async def select(self, selector: str, text: str = "") -> str:
        """Select the text of an element, and return it."""
        select = f"getSelection().selectAllChildren({_find(selector, text)})"
        return await self.until(f"{select}, {SELECTED}")

    async def write(self, selector: str, text: str) -> None:
        """In place of what is in a field."""
        await self.until(f"{_find(selector, '')} && ({_find(selector, '')}.select(), true)")
        await self.run(f"{_find(selector, '')}.focus()")
        await self.call("Input.insertText", text=text)

    async def press(self, key: str, *, is_repeated: bool = False) -> None:
        code = _KEY_CODES.get(key, 0)
        text = {"text": "\r"} if key == "Enter" else {"text": key} if len(key) == 1 else {}
        payload = {"key": key, "windowsVirtualKeyCode": code, "autoRepeat": is_repeated}
        await self.call("Input.dispatchKeyEvent", type="keyDown", **payload, **text)
        await self.call("Input.dispatchKeyEvent", type="keyUp", **payload)

    async def resize(self, width: int, height: int) -> None:
        await self.call(
            "Emulation.setDeviceMetricsOverride",
            **{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False},
        )

    async def screenshot(self) -> bytes:
        found = await self.call("Page.captureScreenshot", format="png")
        return base64.b64decode(found["data"])


def _find(selector: str, text: str) -> str:
    matches = f"document.querySelectorAll({json.dumps(selector)})"
    return (
        f"[...{matches}].find((one) => !one.disabled && "
        f"(one.innerText ?? '').includes({json.dumps(text)}))"
    )


class BrowserProcess:
    """Runs as long as a module's tests; each of them connects to it anew."""

    def __init__(self, home: Path) -> None:
        """Its profile is in `home`."""
        name = program() or missing("Chromium")
        # The browser has them at 3 and 4, where ours must not be.
        to_browser, from_browser = _pipe_above(10), _pipe_above(10)
        self.numbers = count(1)  # of commands
        self.unread = b""  # the beginning of a message
        self.complaints: defaultdict[str, list[str]] = defaultdict(list)  # of pages, by session
        self.writing, self.reading = to_browser[1], from_browser[0]
        self._process = subprocess.Popen(
            [
                *("bash", "-c", f'exec "$0" "$@" 3<&{to_browser[0]} 4>&{from_browser[1]}'),
                *(name, *FLAGS, f"--user-data-dir={home / 'profile'}"),
                *(["--no-sandbox"] if os.getuid() == 0 else []),
            ],
            pass_fds=(to_browser[0], from_browser[1]),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env={**os.environ, "HOME": str(home)},
        )
        os.close(to_browser[0])
        os.close(from_browser[1])

    def close(self) -> None:
        self._process.terminate()
        self._process.wait()
        os.close(self.writing)
        os.close(self.reading)


def _pipe_above(number: int) -> tuple[int, int]:
    """Descriptors from that number on."""
    low = os.pipe()
    reading, writing = (fcntl.fcntl(one, fcntl.F_DUPFD_CLOEXEC, number) for one in low)
    for one in low:
        os.close(one)
    return reading, writing


@asynccontextmanager
async def connected(process: BrowserProcess) -> AsyncIterator[Browser]:
    """One at a time."""
    sending = trio.lowlevel.FdStream(os.dup(process.writing))
    receiving = trio.lowlevel.FdStream(os.dup(process.reading))
    async with sending, receiving, trio.open_nursery() as nursery:
        browser = Browser(process, sending, receiving)
        nursery.start_soon(browser.run)
        yield browser
        nursery.cancel_scope.cancel()
