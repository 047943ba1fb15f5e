"""Finds every container that a Compose file can start, and every command that it can run in one.

Isolation, masking and builds all read this one list, so none of them can overlook a kind of container.

>>> web = {"pre_start": [{"image": "migrate"}], "post_start": [{"command": "seed"}]}
>>> [entry.name for entry in containers_in({"services": {"web": web}, "jobs": {"backup": {}}})]
['web', 'web.pre_start[0]', 'web.post_start[0]', 'backup']
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

#: The top-level keys that list containers. A name occurs in only one of them.
SECTIONS = ("services", "jobs")
#: The keys of a container that list steps, each of which has the settings of a container, or some of them.
HOOKS = ("pre_start", "post_start", "pre_stop")


class ContainerEntry(NamedTuple):
    """A service, a job, or a step of one.

    Attributes:
        name: unique in the file, such as `web` or `web.pre_start[0]`.
        settings: part of the document, which a change therefore affects.
    """

    name: str
    settings: dict[str, Any]


def containers_in(document: Mapping[str, Any], inactive: Collection[str] = ()) -> Iterator[ContainerEntry]:
    """Yield the containers in the output of `compose config`, each before its steps; skip the `inactive` services."""
    for section in SECTIONS:
        for name, settings in (document.get(section) or {}).items():
            if name not in inactive:
                yield from _with_steps(str(name), settings)


def _with_steps(name: str, settings: dict[str, Any] | None) -> Iterator[ContainerEntry]:
    if settings is None:
        return
    yield ContainerEntry(name, settings)
    for hook in HOOKS:
        for index, step in enumerate(settings.get(hook) or ()):
            yield from _with_steps(f"{name}.{hook}[{index}]", step)
    for index, rule in enumerate((settings.get("develop") or {}).get("watch") or ()):
        yield from _with_steps(f"{name}.develop.watch[{index}].exec", rule.get("exec"))
