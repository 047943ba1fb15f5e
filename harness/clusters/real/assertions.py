"""Collects the assertions that servers make with an Antithesis SDK, which writes them to a file as lines of JSON.

There are two sorts. "Always" and "unreachable" assertions fail on a single bad evaluation. "Sometimes" and "reachable"
assertions state what a good test should reach at least once.

Some versions of the C++, Go and Rust SDKs empty the file in each process, and some of the C++ SDK never flush it. The
tracer prevents both on a virtual cluster. Elsewhere the file is read during the run, before every restart and at the
end, and any sign of a loss is a problem of the run, which then cannot be valid.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.harness.clusters.real.machines import ASSERTION_BYTES_MAX, Machines
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.sim.properties import SDK_OUTPUT_VARIABLE, Outcomes

TEXT_CHARS_MAX = 200
BUFFER_BYTES = 4096  # of glibc's files
POLL_S, REMOTE_POLL_S = 0.1, 2.0
POLL_BYTES_PER_S = 1 << 20  # large files are polled less often

_ASSERTION_KEY = re.compile(r'"antithesis_assert"\s*:\s*')
#: Shows that an incomplete assertion was no failure.
_HARMLESS = re.compile(r'"hit":\s*false|"condition":\s*true|"assert_type":\s*"sometimes"')
_BUFFERED = (
    "its SDK has left the file empty or in mid-line, as if it buffered them; use an SDK that flushes each line, or "
    f"ignore them with {SDK_OUTPUT_VARIABLE}=/dev/null in the node's environment"
)
_OVERWRITTEN = (
    f"one of its processes overwrote those of another; leave {SDK_OUTPUT_VARIABLE} set for only one"
)
_INCOMPLETE = (
    "one of them is incomplete, and may be a failure; use an SDK that appends each line in a single write"
)


class _Assertion(msgspec.Struct):
    """One evaluation of an assertion, in the SDK's format.

    Attributes:
        assert_type: "always", "sometimes" or "reachability".
        hit: False if the line only declares that the assertion exists.
        must_hit: for "reachability", True means "reachable" and False means "unreachable".
    """

    message: str
    assert_type: str
    hit: bool = True
    must_hit: bool = False
    condition: Any = False
    details: Any = None


@dataclass(slots=True)
class _File:
    """A node's file as it was last read.

    Attributes:
        is_inherited: it has not changed since the node was last down, so emptying it loses nothing.
    """

    content: bytes = b""
    is_inherited: bool = True


class ServerAssertions:
    """The assertions of one run.

    Attributes:
        problems: the reasons why some assertions may be missing from `outcomes`.
    """

    def __init__(self, machines: Machines) -> None:
        self.outcomes = Outcomes()
        self.problems: list[str] = []
        self._machines = machines
        self._files: dict[str, _File] = {}

    async def follow(self) -> None:
        """Poll the files until cancelled, to read assertions before another process overwrites them."""
        machines = self._machines
        if machines.service.is_bundled or machines.service.assertions_file:  # disk faults may hit the latter
            return
        is_cheap, names = machines.reads_assertions_cheaply, list(machines.nodes)
        while True:
            size = sum(len(file.content) for file in self._files.values())
            await asyncio.sleep(max(POLL_S if is_cheap else REMOTE_POLL_S, size / POLL_BYTES_PER_S))
            for name in names:
                with contextlib.suppress(Exception):  # `collect` reports an error that lasts
                    await self._poll(name)
            if not is_cheap:  # most servers have no SDK
                names = list(self._files)

    async def _poll(self, name: str) -> None:
        node = self._machines.nodes[name]
        incarnation_count = len(node.incarnations)
        content = await self._machines.read_assertions(name) if node.can_respond else None
        if content is not None and node.is_up and len(node.incarnations) == incarnation_count:
            self._update(name, content)

    async def collect(self, node: str, *, is_last: bool = False) -> None:
        """Add what a node has written: before a restart, or else for the last time."""
        # Skip a server that comes with splitbrain, and a node that was never started.
        if self._machines.service.is_bundled or not self._machines.nodes[node].incarnations:
            return
        try:
            content = await self._machines.read_assertions(node)
        except Exception as error:  # noqa: BLE001 - each kind of cluster has its own errors
            self.problems.append(f"the assertions of {node} cannot be read: {error}")
            return
        if content is None:
            return
        self._update(node, content)
        self._files[node].is_inherited = True
        if len(content) >= ASSERTION_BYTES_MAX:
            self.problems.append(
                f"only the first {ASSERTION_BYTES_MAX >> 20} MiB of the assertions of {node} were read"
            )
        elif is_last and not self._machines.nodes[node].is_finished and not _looks_flushed(content):
            # Before a restart this shows nothing: the kill may have come just after the file was opened.
            self._note_loss(node, _BUFFERED)
        elif not all(map(_HARMLESS.search, self._parse(node, content))):
            self._note_loss(node, _INCOMPLETE)

    def _update(self, node: str, content: bytes) -> None:
        """Add the new assertions in a node's file, and note if earlier ones were overwritten."""
        previous = self._files.setdefault(node, _File())
        if content == previous.content:
            return
        has_grown = content.startswith(previous.content)
        # A process that goes on writing to a file that was emptied leaves a gap of zeros.
        if b"\0" in content or not (has_grown or previous.is_inherited):
            self._note_loss(node, _OVERWRITTEN)
        self._parse(node, content[previous.content.rfind(b"\n") + 1 :] if has_grown else content)
        self._files[node] = _File(content, is_inherited=False)

    def _parse(self, node: str, content: bytes) -> list[str]:
        """Add assertions, and return the text of the incomplete ones. Reading one again changes nothing."""
        incomplete, decoder = [], json.JSONDecoder(strict=False)
        # The key separates them better than a newline, which a process may not live to write.
        for text in _ASSERTION_KEY.split(content.decode(errors="replace"))[1:]:
            try:
                self._add(node, msgspec.convert(decoder.raw_decode(text)[0], _Assertion))
            except (ValueError, RecursionError, msgspec.ValidationError):
                incomplete.append(text)
        return incomplete

    def _note_loss(self, node: str, reason: str) -> None:
        if (message := f"assertions of {node} may be missing: {reason}") not in self.problems:
            self.problems.append(message)

    def _add(self, node: str, assertion: _Assertion) -> None:
        name = mask(assertion.message)[:TEXT_CHARS_MAX]
        is_reachability = assertion.assert_type == "reachability"
        if assertion.assert_type == "sometimes" or (is_reachability and assertion.must_hit):
            # "Sometimes" or "reachable": record that it exists, and whether this line satisfies it.
            self.outcomes.sometimes(assertion.hit and (is_reachability or bool(assertion.condition)), name)
        elif assertion.hit and (is_reachability or not assertion.condition):
            # An "unreachable" was reached, or an "always" was false.
            details = mask(json.dumps(assertion.details))[:TEXT_CHARS_MAX] if assertion.details else ""
            self.outcomes.add_failure(node, name, details)


def _looks_flushed(content: bytes) -> bool:
    """Return whether a file ends with a whole event, and not just with a full buffer of the C++ SDK."""
    if len(content) % BUFFER_BYTES == 0 and b'"C++"' in content.partition(b"\n")[0]:
        return False
    try:
        return content.endswith(b"\n") or bool(json.loads(content[content.rfind(b'{"antithesis_') :]))
    except (ValueError, RecursionError):
        return False
