"""The keys of the Compose specification, and what the clusters `compose` and `virtual` do with each.

Compose may be newer than splitbrain, and a new key may mount the user's files or start a container. So a key that is
not listed here is rejected. Before you list one, decide whether `isolation` must rewrite it, whether
`deployment_secrets` must search it, and whether `compose_containers` must find a container in it.

Compose itself checks the values, and which kind of container may have which key. So services, jobs and steps share one
table.

>>> check_keys({"services": {"web": {"build": {"teleport": True}}}}, "a.yaml")  # doctest: +ELLIPSIS
Traceback (most recent call last):
splitbrain.harness.errors.ConfigError: a.yaml: splitbrain does not know services.web.build.teleport; ...
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple, TypeAlias

from splitbrain.harness.clusters.compose_containers import HOOKS, SECTIONS
from splitbrain.harness.errors import ConfigError


class _Rejected(NamedTuple):
    """A key whose effect cannot be kept within a run."""

    effect: str
    remedy: str


class _ByName(NamedTuple):
    """A mapping from names that the user chooses, such as those of services, to entries with these keys."""

    keys: _Keys


#: The rule for the value of each key, or for each of its items if it is a list. None allows any value.
_Keys: TypeAlias = dict[str, "_Rule"]
_Rule: TypeAlias = _Keys | _ByName | _Rejected | None


def _keys(plain: str = "", /, **nested: _Rule) -> _Keys:
    """Build a table from the keys that allow any value, separated by spaces, and from the others."""
    return {**dict.fromkeys(plain.split()), **nested}


# -- the parts of a container

_FILE_GRANT = _keys("source target uid gid mode")
_ULIMITS = _ByName(_keys("soft hard"))
_DEVICE_REQUEST = _keys("driver count device_ids capabilities options")
_DEVICE_LIMIT = _keys("path rate weight Path Rate Weight")  # Compose 2 and later print capitals
_ROLLOUT = _keys("order parallelism delay monitor failure_action max_failure_ratio")
_BUILD = _keys(
    "context additional_contexts dockerfile dockerfile_inline target args labels tags platforms "
    "pull no_cache no_cache_filter cache_from cache_to provenance sbom "
    "network extra_hosts ssh isolation privileged entitlements shm_size",
    secrets=_FILE_GRANT,
    ulimits=_ULIMITS,
)
_DEPLOY = _keys(
    "mode replicas labels endpoint_mode",
    restart_policy=_keys("condition max_attempts delay window"),
    resources=_keys(
        limits=_keys("cpus memory pids"),
        reservations=_keys(
            "cpus memory",
            devices=_DEVICE_REQUEST,
            generic_resources=_keys(discrete_resource_spec=_keys("kind value")),
        ),
    ),
    placement=_keys("constraints max_replicas_per_node", preferences=_keys("spread")),
    update_config=_ROLLOUT,
    rollback_config=_ROLLOUT,
)
_ENDPOINT = _keys(
    "aliases use_service_name_alias ipv4_address ipv6_address link_local_ips mac_address "
    "interface_name priority gw_priority driver_opts"
)
_MOUNT = _keys(
    "type source target read_only consistency",
    bind=_keys("create_host_path propagation recursive selinux"),
    volume=_keys("nocopy subpath labels"),
    tmpfs=_keys("size mode"),
    image=_keys("subpath"),
)
_WATCH = _keys("action path target include ignore initial_sync")

# -- the keys of a container, by what becomes of them

#: `virtual` implements these.
_APPLIED = _keys(
    "image entrypoint command environment working_dir user group_add init read_only tmpfs "
    "container_name hostname domainname links extra_hosts expose "
    "profiles scale restart stop_signal stop_grace_period",
    build=_BUILD,
    configs=_FILE_GRANT,
    depends_on=_ByName(_keys("condition required restart")),
    deploy=_DEPLOY,
    env_file=_keys("path required format"),
    healthcheck=_keys("test disable interval timeout retries start_period start_interval"),
    networks=_ByName(_ENDPOINT),
    ports=_keys("target published host_ip protocol app_protocol mode name"),
    secrets=_FILE_GRANT,
    volumes=_MOUNT,
)
#: `virtual` safely ignores these. They concern the Docker engine, the outside world, or resource limits.
_WITHOUT_EFFECT = _keys(
    "annotations labels label_file attach stdin_open tty platform pull_policy pull_refresh_after "
    "dns dns_opt dns_search cgroup_parent cpus cpuset cpu_count cpu_percent cpu_period cpu_quota cpu_shares "
    "mem_limit mem_reservation mem_swappiness memswap_limit oom_kill_disable oom_score_adj "
    "pids_limit shm_size storage_opt",
    blkio_config=_keys(
        "weight",
        weight_device=_DEVICE_LIMIT,
        device_read_bps=_DEVICE_LIMIT,
        device_read_iops=_DEVICE_LIMIT,
        device_write_bps=_DEVICE_LIMIT,
        device_write_iops=_DEVICE_LIMIT,
    ),
    develop=_keys(watch=_WATCH),  # only `compose watch` reads it
    logging=_keys("driver options"),
    ulimits=_ULIMITS,
)
#: Only `compose` runs these, and the `HOOKS`.
_NEEDING_DOCKER = _keys(
    "privileged cap_add cap_drop security_opt sysctls umask device_cgroup_rules cpu_rt_period cpu_rt_runtime "
    "network_mode pid ipc uts cgroup userns_mode isolation runtime "
    "mac_address external_links volumes_from per_replica",
    credential_spec=_keys("config file registry"),
    devices=_keys("source target permissions"),
    extends=_keys("file service"),
    gpus=_DEVICE_REQUEST,
)
#: No cluster runs these.
_BEYOND_THE_RUN = _keys(
    models=_Rejected(
        "would pull and configure a model in the engine's shared model runner",
        "run the model's server, or a stub, as a service",
    ),
    provider=_Rejected(
        "would run a program on this machine, and create resources that the run cannot remove",
        "give the service an image in its place",
    ),
    triggers=_keys(  # a run starts no manual job
        "manual",
        schedule=_Rejected(
            "could start containers after the run has ended", "give the job a profile that is not active"
        ),
    ),
    use_api_socket=_Rejected(
        "would hand your registry credentials to the container",
        "remove it, and mount the socket if the container must control the engine",
    ),
)

#: The keys that a container on `virtual` may have with any value.
VIRTUAL_KEYS = frozenset(_APPLIED | _WITHOUT_EFFECT)

_CONTAINER = _APPLIED | _WITHOUT_EFFECT | _NEEDING_DOCKER | _BEYOND_THE_RUN
# A step is a container within a container.
_CONTAINER.update(dict.fromkeys(HOOKS, _CONTAINER))
_WATCH["exec"] = _CONTAINER

# -- the whole file

_RESOURCE = _keys("name labels", external=_keys("name"))
_DRIVER = _keys("driver driver_opts")
_CONTENT = _keys("file environment content template_driver")
_IPAM = _keys("driver options", config=_keys("subnet ip_range gateway aux_addresses"))
_DOCUMENT = _keys(
    "name version",
    include=_keys("path project_directory env_file"),
    networks=_ByName(_RESOURCE | _DRIVER | _keys("internal attachable enable_ipv4 enable_ipv6", ipam=_IPAM)),
    volumes=_ByName(_RESOURCE | _DRIVER),
    secrets=_ByName(_RESOURCE | _DRIVER | _CONTENT),
    configs=_ByName(_RESOURCE | _CONTENT),
    models=_ByName(_keys("name model context_size runtime_flags")),
    **dict.fromkeys(SECTIONS, _ByName(_CONTAINER)),
)


def check_keys(document: Mapping[str, Any], label: str = "the compose file") -> None:
    """Raise `ConfigError` if the output of `compose config` has a key that is unknown, or cannot be isolated."""
    if problem := next(_problems(document, _DOCUMENT, ""), None):
        raise ConfigError(f"{label}: {problem}")


def _problems(value: Any, rule: _Rule, place: str) -> Iterator[str]:
    if rule is None:
        return
    if isinstance(rule, _Rejected):
        yield f"{place} {rule.effect}; {rule.remedy}"
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _problems(item, rule, f"{place}[{index}]")
    elif not isinstance(value, Mapping):  # a short form, which has no keys
        return
    elif isinstance(rule, _ByName):
        for name, entry in value.items():
            yield from _problems(entry, rule.keys, f"{place}.{name}")
    else:
        yield from _problems_of_keys(value, rule, place)


def _problems_of_keys(entry: Mapping[str, Any], keys: _Keys, place: str) -> Iterator[str]:
    for key, value in entry.items():
        if not value or str(key).startswith("x-"):  # Compose prints some keys that the file does not set
            continue
        key_place = f"{place}.{key}".removeprefix(".")
        if key in keys:
            yield from _problems(value, keys[key], key_place)
        else:
            yield f"splitbrain does not know {key_place}; remove that key, or upgrade splitbrain"
