"""Every accepted job sends its mail exactly once: `splitbrain run --config examples/jobs/jobs.toml`."""

import json
from http.client import HTTPConnection

import splitbrain


def post(api, path, *values):
    api.request("POST", path, json.dumps(values))
    response = api.getresponse()
    if response.status != 200:
        raise OSError(response.reason)  # the outcome is unknown
    return json.load(response)


class Mailer(splitbrain.System):
    port, refusals = 8080, (ConnectionRefusedError,)
    # A failpoint can leave PostgreSQL's lock files empty, and an operator must then remove them.
    remove_if_empty = ("/var/lib/postgresql/data/postmaster.pid", "/var/run/postgresql/.s.PGSQL.5432.lock")

    def connect(self, node, timeout_s):
        return HTTPConnection(node.address, self.port, timeout=timeout_s)

    def add(self, api, recipient, number):
        post(api, "/send", recipient, number)

    def elements(self, api, recipient):
        return post(api, "/sent", recipient)

    def is_settled(self, api):
        return not post(api, "/pending")
