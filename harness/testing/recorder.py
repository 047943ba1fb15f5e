"""`Recorder`, which records the operations of an ordinary program by the rules of docs/history-format.md.

A thread or task that has recorded an ``acquire`` stays the same client after an ``info``, and so keeps its locks. A
client's name holds for one operation at a time, in one process: an operation that overlaps another of that name, or
runs in another process, counts as another client. To share a lock among those, give its owner as the value.
"""

from __future__ import annotations

import asyncio
import contextlib
import heapq
import sys
import threading
import weakref
from collections.abc import Hashable, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.checkers import Budget, History, HistoryError, Model, Op, Verdict, encode_header
from splitbrain.checkers.check import call_of, check
from splitbrain.checkers.history import READS, SCAN, OpType, is_transaction
from splitbrain.checkers.history.synonyms import BEGIN, COMMIT, LOOKUPS
from splitbrain.checkers.interpret.files import parse_history
from splitbrain.checkers.interpret.row_evidence import LATE_COMMIT
from splitbrain.checkers.interpret.statements import with_transactions
from splitbrain.checkers.judge.decision import loaded
from splitbrain.checkers.judge.selection import TRANSACTION_CHECKERS
from splitbrain.checkers.verdict.unchecked import RECORDER_ERROR
from splitbrain.harness.testing.forks import reset_after_fork
from splitbrain.harness.testing.recorded_errors import (
    annotated,
    exception_text,
    is_expected,
    short_and_masked,
)
from splitbrain.harness.testing.recorded_transaction import PendingTransaction
from splitbrain.harness.testing.recorded_values import as_json
from splitbrain.harness.testing.shared_history import SharedHistory, encode_event

Exceptions = type[BaseException] | tuple[type[BaseException], ...]
_ACQUISITIONS = ("acquire", "lock")
_SEQUENCES = (list, tuple)


class PendingOperation:
    """The operation of a `with` block of `Recorder.operation`.

    Attributes:
        result: the system's response. A read or a transaction must set it, to None if the key is absent.
        revision: the revision that the response reports, for the models that check revisions.
    """

    __slots__ = ("_failure", "_raised", "result", "revision")  # so that a misspelt attribute is an error

    def __init__(self) -> None:
        self.result: Any = msgspec.UNSET
        self.revision: int | None = None
        self._failure: tuple[OpType, str | BaseException] | None = None
        self._raised: BaseException | None = None

    def fail(self, error: str) -> None:
        """Record that the operation can never take effect. Give `"mismatch"` if a cas found another value."""
        self._failure = ("fail", error)

    def info(self, error: str) -> None:
        """Record that the outcome is unknown, for a client that reports a timeout without an exception."""
        self._failure = ("info", error)

    def _fail_by(self, error: BaseException, *, is_definite: bool) -> None:
        self._failure, self._raised = ("fail" if is_definite else "info", error), error

    def _completion(
        self,
        request: Op,
        key: Any,
        definite: tuple[type[BaseException], ...],
        handled: BaseException | None,
        *,
        needs_result: bool,
    ) -> Op:
        outcome: OpType = "ok"
        value, text = request.value, None
        if self._failure is not None:
            outcome, error = self._failure
            text = exception_text(error) if error is self._raised else short_and_masked(str(error))
            if isinstance(error, BaseException):
                is_definite, is_read = outcome == "fail", needs_result or request.f in LOOKUPS
                # A client that gives a `KeyError` to `fail` declares it too.
                declared = definite if error is self._raised else (*definite, LookupError)
                is_declared = is_definite and is_expected(error, declared, is_read=is_read)
                text = annotated(
                    text, error, key, is_definite=is_definite, is_declared=is_declared, handled=handled
                )
            self._failure = self._raised = None  # a traceback would keep the client's connections alive
            if is_transaction(self.result):  # it has the values that the transaction computed
                value = as_json(self.result)
        elif self.result is not msgspec.UNSET:
            value = as_json(self.result)
        elif needs_result:
            raise HistoryError(
                f"the operation {request.f!r} has no result; in `with recorder.operation(...) as op`, "
                "assign the response to `op.result`"
            )
        return Op(
            0, 0, 0, outcome, request.f, request.key, value, text, request.node, self.revision, request.final
        )


class Recorder:
    """Records a history from threads, asyncio tasks and processes on one machine; see docs/recording.md.

    Each event is written at once, so there is nothing to close. Pass the recorder to other processes as an argument.

    Args:
        path: the history file. An earlier history there is replaced.
        model: the name of a model (docs/models.md), or a user-defined model.
        checkers: one checker or a list, to use instead of a model, as in `check`.
        initial: the initial value of each object, for a built-in model.
        fields: what results and errors mean, such as `"assume=irrelevant-results"` or `"absent=KeyError*"`.
        definite: the exceptions which guarantee that an operation can never take effect.
        append: whether to continue the history in `path`, for processes that are started separately.

    Attributes:
        path: the absolute path of the history file.

    Raises:
        HistoryError: the file cannot be written, or holds something else.
        ValueError: neither a model nor a checker is given.
    """

    def __init__(
        self,
        path: str | Path,
        model: str | Model | None = None,
        *,
        checkers: Any = (),
        initial: Any = None,
        fields: Sequence[str] = (),
        definite: Exceptions = (),
        append: bool = False,
    ) -> None:
        if model is None and not checkers:
            raise ValueError(
                f"the recorder of {path} needs a model, such as 'kv', or checkers; see docs/models.md"
            )
        self._model = model
        self._checkers = checkers if isinstance(checkers, list | tuple) else [checkers]
        self._definite = _as_tuple(definite)
        self._has_locks = False
        header = encode_header(
            model if isinstance(model, str) else None,
            as_json(initial),
            [call_of(checker) for checker in self._checkers if isinstance(checker, str)],
            fields=[fields] if isinstance(fields, str) else list(fields),
        )
        self._file = SharedHistory(Path(path), header, append=append)
        self._clients = _Clients()
        self.path = self._file.path

    @contextlib.contextmanager
    def operation(
        self,
        f: str,
        *,
        key: Any = None,
        value: Any = None,
        definite: Exceptions = (),
        client: Hashable = None,
        node: str | None = None,
        final: bool = False,
    ) -> Iterator[PendingOperation]:
        """Record a `with` block as one operation, also in a coroutine.

        The outcome is `ok` if the block ends normally. An exception is raised again, and its outcome is `info`
        (unknown), or `fail` if it is declared definite.

        Args:
            f: the name of the operation, such as `"read"`.
            key: the object that it acts on.
            value: its argument; `[old, new]` for a cas.
            definite: further definite exceptions, for this operation.
            client: a name for the session and lock owner, which then outlasts errors, threads and tasks.
            node: the node that gets the request, for the report.
            final: whether this is a read after the system had time to converge.

        Raises:
            HistoryError: the file cannot be written, a value has no JSON form, or a read has no result. The last two
                are also recorded, so the check fails even if the exception is lost.
        """
        needs_result = f in READS or f == SCAN or (isinstance(value, _SEQUENCES) and is_transaction(value))
        try:
            definite = self._definite if definite == () else (*self._definite, *_as_tuple(definite))
            request = Op(0, 0, 0, "invoke", f, as_json(key), as_json(value), None, node, None, final)
            event = encode_event(request)  # may reject `f` or `node`
            idle_processes = self._clients.idle_processes(client)
        except (TypeError, ValueError) as error:
            placeholder = None if value is None else ()  # readers need a value, and a list for a transaction
            request = Op(0, 0, 0, "invoke", short_and_masked(str(f)), value=placeholder)
            process = self._file.append(encode_event(request), None)
            self._file.append(encode_event(_own_failure(request, "fail", error)), process)
            raise
        try:
            # The oldest process, so that a client whose operations overlapped returns to its first one.
            idle_process = heapq.heappop(idle_processes)
        except IndexError:
            idle_process = None
        process = self._file.append(event, idle_process)
        pending = PendingOperation()
        handled = sys.exception()
        try:
            yield pending
        except BaseException as error:
            pending._fail_by(error, is_definite=isinstance(error, definite))  # noqa: SLF001 - not for users
            raise
        finally:
            own_error = None
            try:
                completion = pending._completion(request, key, definite, handled, needs_result=needs_result)  # noqa: SLF001 - not for users
                event = encode_event(completion)  # may reject the revision
            except Exception as error:  # noqa: BLE001 - raised again once it is recorded
                completion, own_error = _own_failure(request, "info", error), error
                event = encode_event(completion)
            self._file.append(event, process)
            # An `info` operation precedes nothing, not even in its process. A thread or task may have reconnected
            # after it, so only a name says that the session goes on. But the owner of a lock stays the same.
            if f in _ACQUISITIONS:
                self._has_locks = True
            if completion.type != "info" or client is not None or self._has_locks:
                heapq.heappush(idle_processes, process)
            if own_error is not None:
                raise own_error

    @contextlib.contextmanager
    def transaction(
        self, *, definite: Exceptions = (), client: Hashable = None, node: str | None = None
    ) -> Iterator[PendingTransaction]:
        """Record a `with` block as one transaction, with each step as it happens. The block must include the commit.

        The outcome and the arguments are as for `operation`. If the process dies meanwhile, the outcome is unknown.
        """
        definite = (*self._definite, *_as_tuple(definite))
        idle_processes, connection = self._clients.idle_processes(client), _Connection()
        with contextlib.suppress(IndexError):
            connection.idle_processes.append(heapq.heappop(idle_processes))
        is_open = True

        def record(f: str, key: Any, argument: Any, result: Any) -> None:
            if not is_open:
                raise HistoryError("the transaction has ended; record each step within its `with` block")
            with self.operation(f, key=key, value=argument, client=connection, node=node) as statement:
                statement.result = result

        record(BEGIN, None, LATE_COMMIT, None)
        pending, error = PendingTransaction(record), None
        try:
            yield pending
        except BaseException as raised:
            error = raised
            raise
        finally:
            is_open = False
            with self.operation(COMMIT, definite=definite, client=connection, node=node) as commit:
                commit._failure = pending._failure  # noqa: SLF001 - not for users
                if error is not None and commit._failure is None:  # noqa: SLF001
                    commit._fail_by(error, is_definite=isinstance(error, definite))  # noqa: SLF001
                is_known = commit._failure is None or commit._failure[0] == "fail"  # noqa: SLF001
            error = None  # its traceback refers to this frame
            process = connection.idle_processes.pop()
            if is_known or client is not None:
                heapq.heappush(idle_processes, process)

    def history(self) -> History:
        """Return the operations so far. Those that are still running have an unknown outcome."""
        return parse_history(self._file.contents(), "jsonl", str(self.path))

    def check(self, *, budget: Budget | None = None) -> Verdict:
        """Return the verdict on the operations so far, as `splitbrain.check` does with `strict=True`."""
        return check(self.history(), self._model, checkers=self._checkers, budget=budget, strict=True)

    def assert_valid(self, *, budget: Budget | None = None) -> None:
        """Unless the history is valid, write its page beside it, and raise `AssertionError` with the report."""
        __tracebackhide__ = True
        verdict = self.check(budget=budget)
        if verdict.valid != "valid":
            files = [f"history: {self.path}", f"page: {self._write_page(verdict)}"]
            raise AssertionError("\n".join([*verdict.lines(), *files]))

    def _write_page(self, verdict: Verdict) -> Path:
        from splitbrain.harness.report import page  # noqa: PLC0415 - slow to load
        from splitbrain.harness.report.page.history_source import source_of  # noqa: PLC0415

        model = loaded(self._model)
        history = self.history()
        if verdict.checker in TRANSACTION_CHECKERS:
            history = with_transactions(history)
        source = source_of(self.path, history, verdict, model=None if isinstance(model, str) else model)
        return page.write(source, self.path.with_suffix(".report.html"))


class _Connection:
    """The client of a transaction's statements, which no other operation may share."""

    def __init__(self) -> None:
        self.idle_processes: list[int] = []


class _Thread(threading.local):
    def __init__(self) -> None:
        self.idle_processes: list[int] = []


class _Clients:
    """The process numbers that each client may use again. A copy in another OS process starts with none."""

    def __init__(self) -> None:
        self.reset()
        reset_after_fork(self)

    def __reduce__(self) -> tuple[type[_Clients], tuple[()]]:
        return _Clients, ()

    def reset(self) -> None:
        self._named: dict[Hashable, list[int]] = {}
        self._tasks = weakref.WeakKeyDictionary[object, list[int]]()
        self._thread = _Thread()

    def idle_processes(self, client: Hashable) -> list[int]:
        """Return the heap for a named client, or else for the current task or thread."""
        if isinstance(client, _Connection):
            return client.idle_processes
        if client is not None:
            return self._named.setdefault(client, [])
        if (loop := asyncio._get_running_loop()) and (task := asyncio.current_task(loop)):  # noqa: SLF001 - it is exported
            return self._tasks.setdefault(task, [])
        return self._thread.idle_processes


def _own_failure(invocation: Op, outcome: OpType, error: Exception) -> Op:
    return replace(invocation, type=outcome, error=short_and_masked(f"{RECORDER_ERROR}: {error}"))


def _as_tuple(definite: Exceptions) -> tuple[type[BaseException], ...]:
    classes: tuple[Any, ...] = tuple(definite) if isinstance(definite, tuple | list | set) else (definite,)
    if not all(isinstance(one, type) and issubclass(one, BaseException) for one in classes):
        raise TypeError(f"definite is {definite!r}; give an exception class, or a tuple of them")
    return classes
