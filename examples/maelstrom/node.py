"""The library that these examples share: one JSON message per line, on standard input and standard output.

    node = Node()

    @node.on("echo")
    def echo(src, body):
        return {"type": "echo_ok", "echo": body["echo"]}

    node.run()

A handler gets the sender and the body of a message. It returns the reply, or raises an `Error` to send an error
reply. Handlers may be ``async`` and send requests: ``await node.rpc("lin-kv", {"type": "read", "key": "x"})``.
Standard output belongs to the protocol: use `log` for debugging output.
"""

import asyncio
import inspect
import itertools
import json
import sys
import threading
import time

TIMEOUT = 0
NOT_SUPPORTED = 10
UNAVAILABLE = 11
NO_SUCH_KEY = 20
CHANGED_MEANWHILE = 22
CONFLICT = 30

REMEMBERED = 10_000  # recent requests that are remembered to detect duplicates


class Error(Exception):
    """A protocol error, with a code and a text."""

    def __init__(self, code, text):
        super().__init__(text)
        self.code = code
        self.text = text


def log(*words):
    """Print to standard error, which is saved as the node's log."""
    print(*words, file=sys.stderr, flush=True)


class Node:
    """One node; `id` and `ids` (of all nodes) are set by the `init` message."""

    def __init__(self):
        self.id = None
        self.ids = []
        self._handlers = {"init": self._init}
        self._timers = []
        self._tasks = set()
        self._answers = {}  # msg_id of a request -> the future of its reply
        self._requests = {}  # (sender, msg_id) of the last requests, in order
        # A restarted node must not reuse the message IDs of its previous incarnation.
        self._msg_ids = itertools.count(time.time_ns() // 1_000_000)

    @property
    def others(self):
        """All nodes except this one."""
        return [name for name in self.ids if name != self.id]

    def on(self, kind):
        """Register the decorated function as the handler for this message type."""

        def register(handler):
            self._handlers[kind] = handler
            return handler

        return register

    def every(self, seconds):
        """Call the decorated function periodically, starting after `init`."""

        def register(function):
            self._timers.append((seconds, function))
            return function

        return register

    def send(self, dest, body):
        """Send a message without waiting for a reply."""
        print(json.dumps({"src": self.id, "dest": dest, "body": body}), flush=True)

    async def rpc(self, dest, body, timeout=1.0):
        """Send a request, and return the body of its reply. Raise `Error` on an error reply or a timeout."""
        msg_id = next(self._msg_ids)
        answer = self._answers[msg_id] = asyncio.get_running_loop().create_future()
        self.send(dest, {**body, "msg_id": msg_id})
        try:
            reply = await asyncio.wait_for(answer, timeout)
        except TimeoutError:
            raise Error(TIMEOUT, f"{dest} did not answer {body['type']}") from None
        finally:
            del self._answers[msg_id]
        if reply["type"] == "error":
            raise Error(reply["code"], reply.get("text", ""))
        return reply

    def run(self):
        """Handle messages until standard input is closed."""
        asyncio.run(self._run())

    async def _run(self):
        loop = asyncio.get_running_loop()
        end = loop.create_future()

        def read():
            for line in sys.stdin:
                loop.call_soon_threadsafe(self._receive, json.loads(line))
            loop.call_soon_threadsafe(end.set_result, None)

        threading.Thread(target=read, daemon=True).start()
        await end

    def _init(self, _src, body):
        self.id = body["node_id"]
        self.ids = body["node_ids"]
        for seconds, function in self._timers:
            self._start(self._repeat(seconds, function))
        return {"type": "init_ok"}

    def _refuse(self, _src, body):
        raise Error(NOT_SUPPORTED, f"this node knows no {body['type']}")

    async def _repeat(self, seconds, function):
        while True:
            await asyncio.sleep(seconds)
            function()

    def _start(self, coroutine):
        task = asyncio.get_running_loop().create_task(coroutine)
        self._tasks.add(task)  # the event loop keeps only a weak reference
        task.add_done_callback(self._tasks.discard)

    def _receive(self, message):
        src, body = message["src"], message["body"]
        if "in_reply_to" in body:
            answer = self._answers.get(body["in_reply_to"])
            if answer is not None and not answer.done():
                answer.set_result(body)
        elif not self._is_repeated(src, body):
            self._start(self._handle(src, body))

    def _is_repeated(self, src, body):
        """Return whether this request is a duplicate."""
        name = (src, body.get("msg_id"))
        if name[1] is None:
            return False
        if name in self._requests:
            return True
        self._requests[name] = True
        if len(self._requests) > REMEMBERED:
            del self._requests[next(iter(self._requests))]
        return False

    async def _handle(self, src, body):
        handler = self._handlers.get(body["type"], self._refuse)
        try:
            reply = handler(src, body)
            if inspect.isawaitable(reply):
                reply = await reply
        except Error as error:
            reply = {"type": "error", "code": error.code, "text": error.text}
        if reply is not None and "msg_id" in body:
            self.send(src, {**reply, "in_reply_to": body["msg_id"]})
