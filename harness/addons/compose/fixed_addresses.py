"""Gives the containers of a run's own project addresses that survive restarts.

Docker assigns the lowest free address at each start, so two containers that are down together may swap theirs. Clients
and proxies would then reach the wrong service by chance. Docker fixes an address only in a network with an explicit
subnet, so each network is created again, with the subnet that it got.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping
from typing import Any

from docker.errors import APIError
from docker.models.containers import Container
from docker.models.networks import Network

from splitbrain.harness.clusters.docker.engine import (
    Engine,
    id_of,
)
from splitbrain.harness.errors import SetupError

TRIES_MAX = 5


def fix_addresses(
    client: Engine, network: Network, containers: Mapping[Container, Mapping[str, str]]
) -> None:
    """Give containers static addresses in a network, before any of them has started.

    `containers` maps each container to its Compose `links`, as {alias: service}. The links are set here too, because
    docker-compose 1 links a container only to those that are already running.
    """
    if network.attrs["Driver"] != "bridge" or not _ipv4_pool(network):
        return
    endpoints = {
        container: endpoint
        for container in containers
        if (endpoint := container.attrs["NetworkSettings"]["Networks"].get(network.name)) is not None
    }
    configured = {container: endpoint.get("IPAMConfig") or {} for container, endpoint in endpoints.items()}
    for container in endpoints:
        network.disconnect(container)
    network = _with_explicit_subnet(client, network)
    free = _free_addresses(_ipv4_pool(network), {config.get("IPv4Address") for config in configured.values()})
    for container, endpoint in endpoints.items():
        network.connect(
            container,
            # Compose 1 reconnects a container that lacks its short ID as an alias.
            aliases=[*(endpoint.get("Aliases") or ()), id_of(container)[:12]],
            # Keep the existing links, turning each "target:alias" into (target, alias); or else set those of the file.
            links=[link.partition(":")[::2] for link in endpoint.get("Links") or ()]
            or [(service, alias) for alias, service in containers[container].items() if alias != service],
            ipv4_address=configured[container].get("IPv4Address") or next(free, None),
            ipv6_address=configured[container].get("IPv6Address"),
            link_local_ips=configured[container].get("LinkLocalIPs"),
            driver_opt=endpoint.get("DriverOpts"),
            mac_address=endpoint.get("MacAddress") or None,
        )


def _with_explicit_subnet(client: Engine, network: Network) -> Network:
    """Replace a network by a copy that explicitly asks for the subnet which Docker chose for the original."""
    attrs = network.attrs
    options = {
        name.lower(): attrs[name] for name in ("Driver", "Options", "Internal", "Labels", "Attachable")
    }
    options["enable_ipv6"] = attrs["EnableIPv6"]
    for _ in range(TRIES_MAX):
        network.remove()
        try:
            return client.networks.create(str(network.name), ipam=network.attrs["IPAM"], **options)
        except APIError:  # another project has just taken the subnet: let Docker choose a new one, and retry
            network = client.networks.create(str(network.name), **options)
    raise SetupError(f"no subnet could be reserved for the network {network.name}")


def _ipv4_pool(network: Network) -> Mapping[str, Any]:
    """Return the network's IPv4 address pool, which is the one whose subnet has dots; empty if it has none."""
    return next((pool for pool in network.attrs["IPAM"]["Config"] or () if "." in pool.get("Subnet", "")), {})


def _free_addresses(pool: Mapping[str, Any], taken: set[str | None]) -> Iterator[str]:
    """Yield the highest addresses first, since Docker gives the lowest to the clients' container."""
    subnet = ipaddress.ip_network(pool.get("IPRange") or pool["Subnet"], strict=False)
    reserved = {*taken, pool.get("Gateway"), *(pool.get("AuxiliaryAddresses") or {}).values()}
    # Skip the broadcast address at the top, and the network's own and the usual gateway at the bottom.
    addresses = (str(subnet[index]) for index in range(subnet.num_addresses - 2, 1, -1))
    return (address for address in addresses if address not in reserved)
