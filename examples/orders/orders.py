"""Every acknowledged order is shipped exactly once: `splitbrain run --config examples/orders/orders.toml`."""

import json
from collections import Counter
from http.client import HTTPConnection

import splitbrain


def post(api, path, *values):
    api.request("POST", path, json.dumps(values))
    response = api.getresponse()
    if response.status != 200:
        raise OSError(response.reason)  # the outcome is unknown
    return json.load(response)


class Shop(splitbrain.System):
    port = 8080  # clients go to the services that listen here

    def connect(self, node, timeout_s):
        return HTTPConnection(node.address, self.port, timeout=timeout_s)

    def add(self, api, customer, number):
        post(api, "/order", customer, number)

    def elements(self, api, customer):
        return post(api, "/shipped", customer)

    def is_settled(self, api):  # the final reads wait for this
        return not post(api, "/open")


class ShippedOnce:  # a sample invariant; the workload `set` also finds lost and repeated orders
    def check(self, history):
        reads = {op.key: op.result for op in history.operations if op.f == "read" and op.status == "ok"}
        counts = Counter(number for numbers in reads.values() for number in numbers)
        return [f"order {number} was shipped {n} times" for number, n in counts.items() if n > 1]
