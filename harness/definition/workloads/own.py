"""The base class of user-defined workloads (``--workload FILE.py:CLASS``).

For example:
    import splitbrain
    from splitbrain.generators import ask

    class Hot(splitbrain.Workload):
        contract = "register"                  # the operations have the same meaning as in `register`
        model = "etcd-register"                # or define `checkers`, or pass --checker FILE.py:CLASS
        final = "read"                         # performed once on each key after all faults are healed

        def operations(self, settings, random):
            while True:
                if random.random() < 0.5:
                    yield ask("read", "x")
                else:
                    yield ask("write", "x", random.randrange(5))

Without a `contract`, each operation calls the method of the same name on the `splitbrain.System`: `ask("swap", "x", 3)`
calls `swap(connection, "x", 3)`.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Settings
from splitbrain.harness.definition.workloads.planning import finals, planned
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.seeds import Streams

_REMEDY = 'let operations(self, settings, random) yield operations such as ask("read", "x"), see docs/own-workload.md'


class Workload:
    """The base class of user-defined workloads, selected with ``--workload FILE.py:CLASS``; see docs/own-workload.md.

    Attributes:
        name: the name in reports; by default the class name in lowercase.
        summary: a one-line description of the operations and the anomalies that they detect.
        contract: the built-in workload whose operations this one uses. If empty, each operation calls the `System`
            method of the same name.
        model: the name of the model for the linearizability check; "" to run only `checkers`.
        options: the options that `--option NAME=VALUE` can set, each as its default value or as an `Option`.
        faults: kinds of fault that are always injected, in addition to the requested ones.
        final: the operation to perform once on each key at the end of the run; "" for none.
    """

    name: str = ""
    summary: str = ""
    contract: str = ""
    model: str = ""
    options: Mapping[str, Option | bool | int | float | str] = {}
    faults: tuple[str, ...] = ()
    final: str = ""

    def __init_subclass__(cls, **keywords: Any) -> None:
        super().__init_subclass__(**keywords)
        if "name" not in cls.__dict__:
            cls.name = cls.__name__.lower()

    def operations(self, settings: Settings, random: random.Random) -> Any:
        """Return an endless generator of client operations, without rate limiting; see `splitbrain.generators`.

        Raises:
            ConfigError: the subclass does not override this method.
        """
        del settings, random
        raise ConfigError(f"the workload {type(self).__name__} has no method operations; {_REMEDY}")

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Return the operations in order of time, and the final operations. By default, expand `operations`."""
        generator = self.operations(settings, streams.stream("workload/own"))
        # None usually means a forgotten `return`. A workload that needs no planned operations returns an empty list.
        if generator is None:
            raise ConfigError(f"operations of the workload {type(self).__name__} returned None; {_REMEDY}")
        ops = planned(generator, config, streams)
        keys = list(dict.fromkeys(key for _, _, _, key, _ in ops)) if self.final else []
        return ops, finals(keys, config, self.final)

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Return the checkers to run in addition to the model."""
        del settings
        return ()
