"""The table of built-in adapters, which `splitbrain systems` lists, agrees with the adapters."""

import json
import pkgutil
import subprocess
import sys

import pytest

from splitbrain.harness.definition import drivers
from splitbrain.harness.systems import adapters

#: The modules that are not adapters, but mixins, clients and programs of nodes.
SHARED = {
    "bao_node", "command_line", "db_api", "derived", "etcd_gateway", "guarded", "http", "leases", "polling",
    "pysyncobj_node", "redis_client", "redis_protocol", "sql", "sql_table", "transactions", "words", "znodes",
}  # fmt: skip
LIBRARIES = ("kazoo", "nats", "pika", "psycopg", "pymongo", "pymysql", "redis")


def test_each_adapter_has_a_row():
    modules = {module.name for module in pkgutil.iter_modules(adapters.__path__)}
    assert adapters.names() == sorted(modules - SHARED)


@pytest.mark.parametrize("name", adapters.names())
def test_a_row_has_the_workloads_of_its_adapter(name):
    assert adapters.workloads(name) == list(drivers.by_name(name).contracts)


#: Prints the errors of `workloads` and of `create` for each adapter, as if no client library were installed.
WITHOUT_LIBRARIES = f"""
import json, sys
from splitbrain.harness.errors import SetupError
from splitbrain.harness.systems import adapters

def error_of(function, *arguments):
    try:
        function(*arguments)
    except SetupError as error:
        return str(error).partition(";")[0].partition(".")[0]

sys.modules.update(dict.fromkeys({LIBRARIES}))
print(json.dumps([error_of(adapters.workloads, name) for name in adapters.names()]))
print(json.dumps([error_of(adapters.create, name, "") for name in adapters.names()]))
"""


def output_of(program):
    return subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout


def test_a_row_names_the_library_that_its_adapter_lacks():
    listed, raised = map(json.loads, output_of(WITHOUT_LIBRARIES).splitlines())
    assert listed == raised
    assert "--system redis needs the package redis" in listed


def test_the_list_imports_no_client_library():
    output = output_of(
        "import sys, types; from splitbrain.harness.commands import systems; "
        "systems.main(types.SimpleNamespace(json=True)); print(*sys.modules)"
    )
    assert set(output.splitlines()[-1].split()).isdisjoint(LIBRARIES)
