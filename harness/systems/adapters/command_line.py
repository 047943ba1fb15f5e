"""The base class of adapters that start a command-line client for each request.

With `client` returning ["kvctl", "--host", "n1"] and `read_arguments = ["get", "{key}"]`, a read of k1 runs
`kvctl --host n1 get k1`.

The mixin `OneKey` builds other operations from two methods: `find`, which reads a value and its version, and the user's
optional `put_at`, which writes only if the key still has that version. A method marked `offered_if` counts as an
operation only for an adapter that meets the condition.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
from collections.abc import Sequence
from typing import Any

from splitbrain.harness.definition.drivers.contract import (
    Node,
    Refused,
    System,
    filled,
    offered_if,
    time_left_s,
)
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.definition.drivers.node_commands import CommandFailed, CommandResult
from splitbrain.harness.systems.adapters.guarded import OneKey, has_conditional_write


class CommandClient:
    """The connection of a `CommandSystem`: the start of a command line, and a timeout."""

    def __init__(self, command: Sequence[object], timeout_s: float) -> None:
        self._command = list(map(str, command))
        self._timeout_s = timeout_s

    def run(self, *arguments: object, stdin: str = "") -> str:
        """Run the client once with these further arguments, and return its standard output.

        Raises:
            Refused: the program did not start.
            CommandFailed: it exited with an error. The message has its exit code and its standard error.
            TimeoutError: it was killed, with its children, so the outcome is unknown.
        """
        program = self._command[0]
        with _start([*self._command, *map(str, arguments)]) as process:
            try:
                timeout_s = min(self._timeout_s, time_left_s())  # at most until the whole operation times out
                output, errors = process.communicate(stdin.encode(), timeout_s)
            except subprocess.TimeoutExpired:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                raise TimeoutError(f"{program} timed out") from None
        result = CommandResult.of(process.returncode, output, errors)
        if result.failure:
            raise CommandFailed(f"{program}: {result.failure}")
        return result.output


def _start(command: Sequence[str]) -> subprocess.Popen[bytes]:
    """Start a program, or raise `Refused`. It gets a process group of its own, so that its children can be killed."""
    try:
        return subprocess.Popen(  # noqa: S603 - the adapter's own command line
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, process_group=0
        )
    except OSError as error:
        message = f"{command[0]} did not start: {error.strerror}"
        if isinstance(error, FileNotFoundError):
            message += "; install it where the clients run"
        raise Refused(message) from error


class CommandSystem(OneKey, System):
    """The base class of adapters for a command-line client, which runs once for each request, beside the clients.

    Define `client`, and give the arguments of each request. In those, `{key}` stands for the key and `{value}` for the
    value as JSON. If you define `put_at`, `OneKey` derives cas, sets, queues, counters, unique IDs and locks.

    Attributes:
        read_arguments: make the client print the stored text, and nothing for an absent key. If it prints more,
            define `parse_read_output`.
        write_arguments, delete_arguments: for those requests, if the client has them.
        absent_pattern: if a read of an absent key fails instead, a regular expression for that error message.
    """

    read_arguments: Sequence[str] = ()
    write_arguments: Sequence[str] = ()
    delete_arguments: Sequence[str] = ()
    absent_pattern: str = ""

    def client(self, node: Node) -> Sequence[object]:
        """Return the start of each command line: the program, and the flags that direct it to this node alone."""
        raise NotImplementedError("define `client`, which returns the program and its flags for a node")

    def connect(self, node: Node, timeout_s: float) -> CommandClient:
        """Return the client of a node. Nothing runs until its first request."""
        return CommandClient(self.client(node), timeout_s)

    def find(self, db: CommandClient, key: str) -> tuple[Any, Any]:
        """Return the key's value, and its stored text as the version; None and None if it is absent."""
        try:
            output = db.run(*self._arguments("read_arguments", key)).strip()
        except CommandFailed as error:
            if self.absent_pattern and re.search(self.absent_pattern, str(error)):
                return None, None
            raise
        if not output:
            return None, None

        stored_text = self.parse_read_output(output)
        if not isinstance(stored_text, str | bytes | None):  # it has returned the value itself
            stored_text = json.dumps(stored_text)
        if not stored_text:
            return None, None
        return decode_value(stored_text), stored_text

    def parse_read_output(self, output: str) -> Any:
        """Return the stored text within the output of a read, or None for an absent key. By default it is all of it.

        Empty output never gets here. A result that is no text, such as a number or a list, is the value itself.
        """
        return output

    @offered_if(lambda system: system.write_arguments or has_conditional_write(system))
    def write(self, db: CommandClient, key: str, value: Any) -> Any:
        """Run the client with `write_arguments`. Without those, write with `put_at`."""
        if not self.write_arguments:
            return super().write(db, key, value)
        db.run(*self._arguments("write_arguments", key, value=json.dumps(value)))
        return None

    @offered_if(lambda system: system.delete_arguments)
    def delete(self, db: CommandClient, key: str) -> None:
        """Run the client with `delete_arguments`."""
        db.run(*self._arguments("delete_arguments", key))

    def _arguments(self, attribute: str, key: str, **fields: str) -> list[str]:
        """Return the words of an attribute such as `read_arguments`, with `{key}` and the other fields filled in."""
        words = getattr(self, attribute)
        if isinstance(words, str) or not any("{key}" in word for word in words):
            raise TypeError(f'{attribute} is {words!r:.40}; give a list of words, one with "{{key}}"')
        return [filled(word, key=key, **fields) for word in words]
