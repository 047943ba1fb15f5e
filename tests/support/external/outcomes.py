"""Performs one operation as the client of a run does."""

import asyncio

from splitbrain import Node
from splitbrain.harness.definition.drivers.adapter_client import Client, Errors
from splitbrain.harness.definition.drivers.serving import on_external_node

NODE = Node("n1", "127.0.0.1", "", {"n1": "127.0.0.1"})


def adapter(*bases, **members):
    return type("Mine", bases, members | {"__module__": __name__})()


def perform(system, f, key, value=None, ports=()):
    systems = {str(port): on_external_node(system, port, "") for port in ports or [system.port]}
    nodes = [NODE._replace(name=name) for name in systems]

    async def main():
        client = Client(system, nodes, 60, "register", {"delete": True, "scan": True}, node_systems=systems)
        with client.threads:
            try:
                return await client.do(f, key, value, Errors())
            finally:
                await client.close()

    return asyncio.run(main())
