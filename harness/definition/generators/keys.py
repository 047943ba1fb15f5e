"""Combinators that run a separate generator for each key, giving short histories that can be checked independently.

A key's generator is created lazily by calling `make(key)`, and its operations are tagged with that key.

The protocol is in `base`. A poll returns an *answer*: a pair of the next event (or `PENDING`) and the generator that
follows it. A `deaf` generator ignores updates. Sets of threads are bit masks, in which bit n stands for thread n.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from splitbrain.harness.definition.generators.base import (
    NOTHING,
    PENDING,
    Answer,
    Context,
    Event,
    Generator,
    Liftable,
    is_deaf,
    lift,
)
from splitbrain.harness.definition.generators.threads import compare_times, is_now, tentative
from splitbrain.harness.definition.generators.wraps import map_ops


def _keyed(key: Any, make: Callable[[Any], Liftable]) -> Generator:
    """Return the generator `make(key)`, with `key` set on all its operations."""

    def with_key(event: Event) -> Event:  # `msgspec.structs.replace` takes four times as long
        return Event(
            event.time_us, event.thread, event.process, event.f, key, event.value, event.kind, event.tentative
        )

    return map_ops(with_key, make(key))


def sequential_keys(keys: Iterable[Any], make: Callable[[Any], Liftable]) -> Generator:
    """Run the generator `make(key)` for each key in turn, with all threads working on the same key.

    >>> from splitbrain.generators import ask, quick, repeat
    >>> [event.key for event in quick(sequential_keys(["x", "y"], lambda key: repeat(ask("read"), 2)))]
    ['x', 'x', 'y', 'y']
    """
    return lift(_keyed(key, make) for key in keys)


class _Groups:
    """The state of `concurrent_keys`: groups of `size` threads, each working on its own key.

    Attributes:
        keys: the keys that no group has taken yet.
        generators: the current generator of each group; None until the first poll reveals the number of threads.
        masks: the threads of each group, as bit masks.
    """

    __slots__ = ("deaf", "generators", "keys", "make", "masks", "size")

    def __init__(
        self,
        size: int,
        keys: _Keys,
        make: Callable[[Any], Liftable],
        generators: tuple[Generator, ...] | None,
        masks: tuple[int, ...] = (),
        *,
        deaf: bool = False,
    ) -> None:
        self.deaf = deaf
        self.size = size
        self.keys = keys
        self.make = make
        self.generators = generators
        self.masks = masks

    def _started(self, context: Context) -> _Groups:
        """Divide the context's client threads into groups, and give each group its first key."""
        threads = (context.all & ~context.nemesis).bit_count()
        if threads % self.size or threads < self.size:
            raise ValueError(
                f"{threads} threads cannot be split into groups of {self.size}; give a concurrency that is a "
                "multiple of it"
            )
        keys, generators = self.keys, []
        for _ in range(threads // self.size):
            generator, keys = self.next_generator(keys)
            generators.append(generator)
        masks = tuple(self.group_mask(group, context) for group in range(len(generators)))
        return _Groups(
            self.size, keys, self.make, tuple(generators), masks, deaf=all(map(is_deaf, generators))
        )

    def next_generator(self, keys: _Keys) -> tuple[Generator, _Keys]:
        """Return the generator for the next key, and the remaining keys."""
        if not keys.has_next():
            return NOTHING, keys
        return _keyed(keys.first, self.make), keys.rest

    def group_mask(self, group: int, context: Context) -> int:
        """Return the bit mask of a group's threads among the context's client threads."""
        bits, threads = 0, context.all & ~context.nemesis
        for _ in range(group * self.size):  # skip the threads of the earlier groups
            threads &= threads - 1  # clear the lowest set bit
        for _ in range(self.size):
            bits |= threads & -threads  # take the lowest set bit
            threads &= threads - 1
        return bits

    def op(self, context: Context) -> Answer | None:
        state = self if self.generators is not None else self._started(context)
        group_count = len(state.generators or ())
        random_group = context.dice.below(group_count)
        # Fast path: poll one random group, and skip the others if its operation is due now.
        # A group without an idle thread is never polled, since it must wait in any case.
        if context.free & state.masks[random_group]:
            answer, state = state.poll_group(random_group, context.only(state.masks[random_group]))
            if answer is not None and is_now(answer, context):
                return (answer[0], state.with_generator(random_group, answer[1]))
        # Poll every group and take the earliest operation, choosing uniformly among ties.
        best: Answer | None = None
        best_group, ties = -1, 0
        waiting = False  # whether a group may have an operation once its busy threads are idle
        for group in range(group_count):
            if not context.free & state.masks[group]:
                waiting = True
                continue
            group_context = context.only(state.masks[group])
            answer, state = state.poll_group(group, group_context)
            if answer is None:
                waiting = waiting or group_context.free != group_context.all
                continue
            # Keep the earlier answer. The n-th of several tied answers replaces it with probability 1/n.
            order = compare_times(answer, best)
            ties = ties + 1 if order == 0 else ties
            if order > 0 or (order == 0 and context.dice.random() * ties >= 1):
                continue
            ties = 1 if order < 0 else ties
            best, best_group = answer, group
        if best is None:
            return (PENDING, state) if waiting else None
        return (
            tentative(best[0], context) if waiting else best[0],
            state.with_generator(best_group, best[1]),
        )

    def poll_group(self, group: int, context: Context) -> tuple[Answer | None, _Groups]:
        """Poll a group, moving it on to the next key if its generator is exhausted. Also return the new state."""
        state = self
        while state.generators is not None:
            answer = state.generators[group].op(context)
            if answer is not None or not state.keys.has_next():
                return answer, state
            generator, keys = state.next_generator(state.keys)
            state = _Groups(state.size, keys, state.make, state.generators, state.masks, deaf=state.deaf)
            state = state.with_generator(group, generator)
        return None, state

    def with_generator(self, group: int, generator: Generator) -> _Groups:
        """Return a copy in which the group has this generator."""
        generators = self.generators or ()
        generators = (*generators[:group], generator, *generators[group + 1 :])
        # If all were deaf, only the new generator can change that.
        deaf = is_deaf(generator) if self.deaf else all(map(is_deaf, generators))
        return _Groups(self.size, self.keys, self.make, generators, self.masks, deaf=deaf)

    def update(self, context: Context, event: Event) -> Generator:
        for group, generator in enumerate(self.generators or ()):
            bits = self.masks[group]
            if bits >> event.thread & 1:
                successor = generator.update(context.only(bits), event)
                return self if successor is generator else self.with_generator(group, successor)
        return self


class _Keys:
    """A lazy linked list of keys, which memoizes an iterator."""

    __slots__ = ("_iterator", "_rest", "first")

    def __init__(self, iterator: Iterator[Any]) -> None:
        self._iterator = iterator
        self._rest: _Keys | None = None
        self.first: Any = None

    def has_next(self) -> bool:
        """Whether there is another key. If so, it is stored in `first`."""
        if self._rest is None:
            for key in self._iterator:  # takes at most one
                self.first, self._rest = key, _Keys(self._iterator)
                break
        return self._rest is not None

    @property
    def rest(self) -> _Keys:
        """The keys after `first`."""
        assert self._rest is not None, "call `has_next` first"
        return self._rest


def concurrent_keys(size: int, keys: Iterable[Any], make: Callable[[Any], Liftable]) -> Generator:
    """Split the clients into groups of `size`, each of which runs the generator `make(key)` on its own key.

    A group whose generator is exhausted takes the next key. The number of clients must be a multiple of `size`.

    >>> from splitbrain.generators import ask, quick, repeat
    >>> events = quick(concurrent_keys(2, ["x", "y", "z"], lambda key: repeat(ask("read"), 2)), concurrency=4)
    >>> sorted(event.key for event in events)
    ['x', 'x', 'y', 'y', 'z', 'z']
    >>> {event.key for event in events if event.thread < 2} & {"y"}
    set()
    """
    return _Groups(size, _Keys(iter(keys)), make, None)
