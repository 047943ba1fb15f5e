"""etcd's watch guarantees.

A *watch* is a subscription to the changes of a key or prefix. It receives *events* in batches, and *progress
notifications*. Each event carries its *revision*, etcd's counter of changes to the store.

`stream_violation` checks what one watch shows by itself:

    filter        events are only for watched keys
    unique        no event comes twice
    ordered       revisions never decrease
    atomic        the events of one revision come in one batch
    bookmarkable  after a progress notification, no event has its revision or an earlier one

`Deliveries` compares watches with the actual changes of each revision, which `checkers.etcd.replay` supplies:

    reliable      no change is skipped or invented
    resumable     the events begin at the requested revision
    prev-kv       an event's previous value is the key's state before the change
    is-create     an event is marked as a creation iff the key did not exist
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from splitbrain.checkers.etcd.operations import Operation, Watch, content_text
from splitbrain.checkers.etcd.schema import FIRST_REVISION, PUT, Content, KeyValue, WatchEvent
from splitbrain.checkers.etcd.store import Change, Entry
from splitbrain.checkers.etcd.violations import Precedence, Violation

#: A key with its new value, or with None if it was deleted.
Effect = tuple[str, Content | None]


def stream_violation(watch: Watch) -> Violation | None:
    """Return the first violation that shows in the responses of this watch alone."""
    for guarantee, description in _stream_breaches(watch):
        return Violation(f"watch {guarantee}", f"watch {watch.call.span} received {description}", (watch,))
    return None


def _stream_breaches(watch: Watch) -> Iterator[tuple[str, str]]:
    """Yield the name of each broken guarantee, with a description of what the watch received."""
    received: set[tuple[int, str]] = set()
    last_revision = notified_revision = -1
    start = max(watch.request.revision, FIRST_REVISION + 1)
    for response in watch.responses:
        last_of_earlier_batch = last_revision
        for event in response.events or ():
            revision, text = event.revision, f"{effect_text(effect_of(event))} at revision {event.revision}"
            checks = {
                "filter": (not watch.request.matches(event.key), ", a key that it does not watch"),
                "unique": ((revision, event.key) in received, " twice"),
                "ordered": (revision < last_revision, f" after an event of revision {last_revision}"),
                "atomic": (
                    revision == last_of_earlier_batch,
                    " in a later response than the rest of that revision",
                ),
                "bookmarkable": (
                    revision <= notified_revision,
                    f" after a progress notification for revision {notified_revision}",
                ),
                "resumable": (revision < start, ", which is before the start of the watch"),
            }
            yield from ((name, text + detail) for name, (is_broken, detail) in checks.items() if is_broken)
            received.add((revision, event.key))
            last_revision = revision
        if response.is_progress_notify:
            highest = max(last_revision, notified_revision)
            if response.revision < highest:
                fault = f"a progress notification for revision {response.revision} after revision {highest}"
                yield "bookmarkable", fault
            notified_revision = response.revision


def effect_of(event: WatchEvent) -> Effect:
    """Return what an event says happened."""
    return event.key, event.value.content if event.type == PUT else None


def effect_text(effect: Effect) -> str:
    """Describe a put or a delete."""
    key, content = effect
    return f"delete {key}" if content is None else f"put {key} {content_text(content)}"


def entry_text(entry: Entry | None) -> str:
    """Describe the state of a key."""
    if entry is None:
        return "absent"
    return f"{content_text(entry.content)} (mod revision {entry.mod_revision}, version {entry.version})"


def pair_text(pair: KeyValue) -> str:
    """Describe a key as it was returned."""
    version = f", version {pair.version}" if pair.version else ""
    return f"{content_text(pair.value.content)} (mod revision {pair.mod_revision}{version})"


def matches_entry(pair: KeyValue, entry: Entry, *, keys_only: bool = False) -> bool:
    """Whether every recorded field of a returned key matches the key's state in the model."""
    content = pair.value.content
    return (
        (content == entry.content or (keys_only and content == ""))
        and pair.mod_revision in {0, entry.mod_revision}
        and pair.version in {0, entry.version}
    )


@dataclass(frozen=True, slots=True)
class _Coverage:
    """The revisions from `first` to `last`, of which a watch must have received every matching change."""

    watch: Watch
    first: int
    last: int
    events: dict[int, list[WatchEvent]]  # by revision
    received_ns: dict[int, int]  # by revision, the time at which its events arrived


class Deliveries:
    """The events that well-formed watches received, by revision.

    Attributes:
        furthest: the highest revision that any watch received, and that watch; None if none received anything.
    """

    def __init__(self, watches: Sequence[Watch]) -> None:
        self._coverages = [coverage for coverage in map(_coverage, watches) if coverage is not None]
        self.furthest = max(
            ((item.last, item.watch) for item in self._coverages), key=lambda item: item[0], default=None
        )
        self._effects: dict[int, dict[Effect, Watch]] = {}
        for coverage in self._coverages:
            for revision, events in coverage.events.items():
                for event in events:
                    self._effects.setdefault(revision, {}).setdefault(effect_of(event), coverage.watch)
        self._starting: dict[int, list[_Coverage]] = {}  # the coverages, by their first revision
        for coverage in self._coverages:
            self._starting.setdefault(coverage.first, []).append(coverage)
        # For each revision compared so far, the coverages that include it.
        self._active: dict[int, list[_Coverage]] = {FIRST_REVISION: []}

    def effects(self, revision: int) -> dict[Effect, Watch]:
        """Return the changes that any watch received for that revision, each with one such watch."""
        return self._effects.get(revision, {})

    def violation(self, revision: int, writer: Operation, changes: Sequence[Change]) -> Violation | None:
        """Return how a watch contradicts the `changes` that `writer` made at this revision, or None.

        It must have been called for the previous revision first.
        """
        if revision not in self._active:
            candidates = (*self._active[revision - 1], *self._starting.get(revision, ()))
            self._active[revision] = [item for item in candidates if item.last >= revision]
        for coverage in self._active[revision]:
            watch = coverage.watch
            expected = [change for change in changes if watch.request.matches(change.key)]
            for guarantee, description in _delivery_breaches(coverage, revision, writer, expected):
                arrows = (Precedence(writer, watch, "event"),)
                return Violation(
                    f"watch {guarantee}", f"{watch.call.span} {description}", (writer, watch), arrows
                )
        return None


def _coverage(watch: Watch) -> _Coverage | None:
    """Return the range of revisions that a watch vouches for; None if it received no event or progress notification."""
    # A watch without a start revision covers from its first event, or from after its first progress notification.
    first, last = watch.request.revision, 0
    events: dict[int, list[WatchEvent]] = {}  # by revision
    received_ns = {}
    for response in watch.responses:
        for event in response.events or ():
            events.setdefault(event.revision, []).append(event)
            received_ns[event.revision] = response.time
            first, last = first if first > 0 else event.revision, event.revision
        if response.is_progress_notify:
            first, last = first if first > 0 else response.revision + 1, response.revision
    return _Coverage(watch, max(first, FIRST_REVISION + 1), last, events, received_ns) if last else None


def _delivery_breaches(
    coverage: _Coverage, revision: int, writer: Operation, changes: Sequence[Change]
) -> Iterator[tuple[str, str]]:
    """Yield each guarantee that a watch breaks for the changes of one revision, with a description."""
    events, span = coverage.events.get(revision, []), writer.call.span
    expected = Counter((change.key, change.after.content if change.after else None) for change in changes)
    received = Counter(map(effect_of, events))
    for effect in received - expected:
        yield (
            "reliable",
            (
                f"received {effect_text(effect)} at revision {revision}, but operation {span}, which created "
                "that revision, made no such change"
            ),
        )
    for effect in expected - received:
        missed = f"never received {effect_text(effect)}, a change that operation {span} made at revision {revision}"
        if events:
            yield "atomic", f"{missed}, although it received other events of that revision"
        elif not coverage.events or revision > max(coverage.events):
            yield (
                "bookmarkable",
                f"{missed}, although it was notified of progress to revision {coverage.last}",
            )
        elif revision < min(coverage.events) and coverage.watch.request.revision > 0:
            yield "resumable", f"{missed}; its first event is of revision {min(coverage.events)}"
        else:
            yield "reliable", f"{missed}, although it received later events"
    if 0 < coverage.received_ns.get(revision, 0) < writer.call.invoke.time_ns:
        yield (
            "reliable",
            f"received revision {revision} before the invocation of operation {span}, which created that revision",
        )
    # If a revision changed a key twice, its first change has the state before the revision.
    previous = {change.key: change.before for change in reversed(changes)}
    for event in events:
        before = previous[event.key]
        if event.is_create is not None and event.is_create != (before is None):
            claim = f"{'a' if event.is_create else 'not a'} creation"
            yield (
                "is-create",
                (
                    f"was told that revision {revision} is {claim} of key {event.key}, but before that "
                    f"revision the key was {entry_text(before)}"
                ),
            )
        if event.prev_value is not None and (before is None or not matches_entry(event.prev_value, before)):
            claim = f"{event.key} was {pair_text(event.prev_value)} before revision {revision}"
            yield "prev-kv", f"was told that {claim}, but it was {entry_text(before)}"


def omitted_previous_values(watches: Sequence[Watch]) -> int:
    """Count the events that lack a requested previous value, which etcd permits after a compaction."""
    return sum(
        event.prev_value is None and (event.is_create is False or event.type != PUT)
        for watch in watches
        if watch.request.with_prev_kv
        for event in watch.events()
    )
