"""The description of a deployment: its services, and how they are started, health-checked and stopped.

It is made from the output of `compose config`, and depends on no container engine. Each replica of a service is a
*node* of the test, except that a *job*, a service that runs once and exits, has no node.

A service is a job if another waits for its completion. So is one without ports and health check that exits with 0
before the first fault, which shows only during the run.

>>> shop = from_compose({"services": {
...     "api": {"deploy": {"replicas": 2}, "depends_on": {"migrate": {"condition": "service_completed_successfully"}}},
...     "migrate": {"depends_on": ["db"]},
...     "db": {"restart": "on-failure:3"},
... }})
>>> list(shop.nodes), shop.start_order()
(['api-1', 'api-2', 'db'], [['db'], ['migrate'], ['api']])
"""

from __future__ import annotations

import graphlib
import re
from collections.abc import Collection, Mapping
from typing import Any, Literal

import msgspec

from splitbrain.harness.clusters.container_spec import ContainerSpec, container_of, unescaped
from splitbrain.nemesis.target import CLIENTS

Condition = Literal["service_started", "service_healthy", "service_completed_successfully"]

STOP_GRACE_S = 10.0  # Docker's default between the stop signal and SIGKILL
HEALTH_TIME_S = 30.0  # Docker's default interval and timeout of a health check
HEALTH_START_INTERVAL_S, HEALTH_RETRIES = 5.0, 3  # its other defaults
DEFAULT_SHELL = ("/bin/sh", "-c")
HEALTH_CHARS = 200  # how much of a failed health check's output a message shows
_UNITS_S = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
_DURATION_PART = re.compile(rf"([\d.]+)({'|'.join(_UNITS_S)})")


class RestartPolicy(msgspec.Struct, frozen=True):
    """After which exits a service is restarted, and at most how often; 0 attempts means no limit."""

    condition: Literal["never", "on-failure", "always"] = "never"
    attempts_max: int = 0

    @classmethod
    def named(cls, name: str, attempts_max: int = 0) -> RestartPolicy:
        """Return the policy with a name of Compose or Docker."""
        if name == "on-failure":
            return cls("on-failure", attempts_max)
        return cls("always" if name in ("always", "unless-stopped", "any") else "never")

    def restarts(self, *, has_failed: bool, attempts: int) -> bool:
        """Return whether an exit is followed by a restart, given that there were `attempts` restarts before."""
        is_covered = self.condition == "always" or (self.condition == "on-failure" and has_failed)
        is_exhausted = self.attempts_max > 0 and attempts >= self.attempts_max
        return is_covered and not is_exhausted


class HealthCheck(msgspec.Struct, frozen=True):
    """A command that succeeds while a service is healthy.

    An empty command or a zero is unset, until `health_check_of_image` fills it in. With `uses_shell`, the command is a
    script for the image's shell.
    """

    command: tuple[str, ...] = ()
    interval_s: float = 0.0
    start_period_s: float = 0.0
    timeout_s: float = 0.0
    start_interval_s: float = 0.0
    retries: int = 0
    uses_shell: bool = False

    @property
    def delay_s(self) -> float:
        """The longest pause before a run of the command."""
        return max(self.interval_s, self.start_interval_s if self.start_period_s else 0.0)


class ServiceSpec(msgspec.Struct, frozen=True):
    """One service.

    Attributes:
        is_job: it is a one-shot job, whose completion another service waits for.
        ports: its published TCP ports, followed by those that are only exposed.
        is_published: it has a published port.
    """

    name: str
    replicas: int = 1
    is_job: bool = False
    depends_on: dict[str, Condition] = {}
    health_check: HealthCheck | None = None
    restart: RestartPolicy = RestartPolicy()
    stop_grace_s: float = STOP_GRACE_S
    ports: tuple[int, ...] = ()
    is_published: bool = False
    container: ContainerSpec = ContainerSpec()

    @property
    def may_be_job(self) -> bool:
        """Whether a successful exit may be the end of its work. A file need not say that a service is a job."""
        return self.restart.condition != "always" and self.health_check is None and not self.ports


class Deployment(msgspec.Struct, frozen=True):
    """The services by name, in natural order: n2 comes before n10."""

    services: dict[str, ServiceSpec]
    #: The names of the networks that are not called PROJECT_KEY, by their keys.
    network_names: dict[str, str] = {}

    @property
    def nodes(self) -> dict[str, ServiceSpec]:
        """The service of each node, in the order of the replicas. A job has no node."""
        return {
            node: service
            for service in self.services.values()
            if not service.is_job
            for node in self.nodes_of(service.name)
        }

    def services_of_nodes(self, finished: Collection[str]) -> dict[str, str]:
        """Return the name of the service of each node, other than those that turned out to be jobs."""
        return {node: service.name for node, service in self.nodes.items() if node not in finished}

    def nodes_of(self, service: str) -> list[str]:
        """Return a name for each replica of a service."""
        numbers, prefix = range(1, self.services[service].replicas + 1), f"{service}-"
        if len(numbers) == 1 and service != CLIENTS:  # that name is reserved for the test's clients
            return [service]
        # If another service is called "api-1", the replicas of "api" become "api-01" and so on.
        while any(f"{prefix}{number}" in self.services for number in numbers):
            prefix += "0"
        return [f"{prefix}{number}" for number in numbers]

    def start_order(self) -> list[list[str]]:
        """Return groups of services, each of which depends only on earlier groups."""
        sorter = graphlib.TopologicalSorter(
            {name: service.depends_on for name, service in self.services.items()}
        )
        sorter.prepare()
        groups = []
        while group := sorted(sorter.get_ready()):
            groups.append(group)
            sorter.done(*group)
        return groups


def from_compose(document: Mapping[str, Any], profiles: Collection[str] | None = None) -> Deployment:
    """Read the output of `compose config`. With `profiles`, leave out the services that need another profile."""
    entries = {
        str(name): entry
        for name, entry in (document.get("services") or {}).items()
        if profiles is None or not entry.get("profiles") or not set(entry["profiles"]).isdisjoint(profiles)
    }
    dependencies = {name: _dependencies(entry, entries) for name, entry in entries.items()}
    jobs = {
        name
        for conditions in dependencies.values()
        for name in conditions
        if conditions[name] == "service_completed_successfully"
    }
    return Deployment(
        {
            name: _service(name, entries[name], dependencies[name], document, is_job=name in jobs)
            for name in sorted(entries, key=_natural_sort_key)
        },
        _network_names(document),
    )


def _network_names(document: Mapping[str, Any]) -> dict[str, str]:
    names = {}
    for key, entry in (document.get("networks") or {}).items():
        network = entry or {}
        name = network.get("name") or (key if network.get("external") else "")
        if name and name != f"{document.get('name')}_{key}":
            # Compose 2 also prints the names that it generates.
            names[key] = name
    return names


def _dependencies(entry: Mapping[str, Any], services: Collection[str]) -> dict[str, Condition]:
    """Return the declared dependencies, and those that links, shared volumes and shared namespaces imply."""
    declared = entry.get("depends_on") or {}
    shared_namespaces = [
        mode for key in ("network_mode", "pid", "ipc") if (mode := entry.get(key, "")).startswith("service:")
    ]
    # A reference is "db", "db:alias" (a link), "db:ro" (volumes) or "service:db" (a namespace).
    references = (*declared, *entry.get("links", ()), *entry.get("volumes_from", ()), *shared_namespaces)
    names = (reference.removeprefix("service:").partition(":")[0] for reference in references)
    options = declared if isinstance(declared, Mapping) else {}  # the list form has no conditions
    return {
        name: options.get(name, {}).get("condition", "service_started") for name in names if name in services
    }


def _service(
    name: str,
    entry: Mapping[str, Any],
    needs: dict[str, Condition],
    document: Mapping[str, Any],
    *,
    is_job: bool,
) -> ServiceSpec:
    deploy = entry.get("deploy") or {}
    condition, _, attempts = str(entry.get("restart", "no")).partition(":")
    if policy := deploy.get("restart_policy"):
        condition, attempts = policy.get("condition", "any"), policy.get("max_attempts", "")
    published = _tcp_ports(entry.get("ports") or ())
    return ServiceSpec(
        name,
        replicas=int(deploy.get("replicas", entry.get("scale", 1))),
        is_job=is_job,
        depends_on=needs,
        health_check=_health_check(unescaped(entry.get("healthcheck") or {})),
        restart=RestartPolicy.named(condition, int(attempts or 0)),
        stop_grace_s=_seconds(entry.get("stop_grace_period"), STOP_GRACE_S),
        ports=tuple(dict.fromkeys((*published, *_tcp_ports(entry.get("expose") or ())))),
        is_published=bool(published),
        container=container_of(entry, document),
    )


def _health_check(entry: Mapping[str, Any]) -> HealthCheck | None:
    """Parse a `healthcheck` entry; return None if it is empty or disabled."""
    test = entry.get("test") or ["CMD"]  # without a test, the command is empty, which stands for the image's
    test_kind, *arguments = ["CMD-SHELL", test] if isinstance(test, str) else test
    if not entry or entry.get("disable") or test_kind == "NONE":
        return None
    return HealthCheck(
        tuple(arguments),
        interval_s=_seconds(entry.get("interval"), 0.0),
        start_period_s=_seconds(entry.get("start_period"), 0.0),
        timeout_s=_seconds(entry.get("timeout"), 0.0),
        start_interval_s=_seconds(entry.get("start_interval"), 0.0),
        retries=int(entry.get("retries") or 0),
        uses_shell=test_kind == "CMD-SHELL",
    )


def health_check_of_image(config: Mapping[str, Any], own: HealthCheck | None) -> HealthCheck | None:
    """Return a complete health check, or None if there is no command.

    Each field comes from the Compose file (`own`), or else from the image's `Config`, or else from Docker's defaults.
    """
    own, image = own or HealthCheck(), config.get("Healthcheck") or {}
    test = own if own.command else _health_check({"test": image.get("Test")})
    if test is None or not test.command:
        return None

    def image_s(field: str) -> float:
        return float(image.get(field) or 0) / 1e9

    shell = (config.get("Shell") or DEFAULT_SHELL) if test.uses_shell else ()
    return HealthCheck(
        (*shell, *test.command),
        interval_s=own.interval_s or image_s("Interval") or HEALTH_TIME_S,
        start_period_s=own.start_period_s or image_s("StartPeriod"),
        timeout_s=own.timeout_s or image_s("Timeout") or HEALTH_TIME_S,
        start_interval_s=own.start_interval_s or image_s("StartInterval") or HEALTH_START_INTERVAL_S,
        retries=own.retries or image.get("Retries") or HEALTH_RETRIES,
    )


def _tcp_ports(entries: Collection[Any]) -> list[int]:
    """Return the container's side of each entry; of a range, its first port."""
    texts = (
        f"{entry['target']}/{entry.get('protocol', 'tcp')}" if isinstance(entry, Mapping) else str(entry)
        for entry in entries
    )
    return [int(match[1]) for text in texts if (match := re.search(r"(\d+)(-\d+)?(/tcp)?$", text))]


def _seconds(text: str | None, default_s: float) -> float:
    """Parse a duration such as `1m30s`."""
    if text is None:
        return default_s
    return sum(float(number) * _UNITS_S[unit] for number, unit in _DURATION_PART.findall(str(text)))


def _natural_sort_key(name: str) -> list[int | str]:
    """Return a sort key that puts n2 before n10."""
    parts = re.split("([0-9]+)", name)  # text and numbers alternate, so the numbers have the odd indexes
    return [int(part) if index % 2 else part for index, part in enumerate(parts)]
