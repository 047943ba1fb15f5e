"""A stored value that cannot be decoded is evidence; a response that was cut short is not."""

import asyncio
import csv
import json
import shutil
import struct

import pytest

import splitbrain
from splitbrain.adapters import decode_value
from splitbrain.checkers.judge.program_errors import is_decoding_error
from splitbrain.harness.definition.drivers.damaged_values import PREFIX
from splitbrain.harness.definition.drivers.embedded.host import _Session
from splitbrain.harness.definition.drivers.payloads import Payloads
from splitbrain.harness.definition.drivers.serving import Client, Errors

WHOLE = json.dumps(Payloads("register", 100_000).expand("write", 1))
HALF = WHOLE[: len(WHOLE) // 2]


def read(responses, decode=json.loads):
    class Db(splitbrain.System):
        def connect(self, _node, _timeout_s):
            return iter(responses)

        def read(self, db, _key):
            return decode(next(db, ""))  # "" is a closed connection

    node = splitbrain.Node("n1", "10.0.0.1", "", {"n1": "10.0.0.1"})
    client = Client(Db(), [node], 5.0, "register", {}, payload_bytes=100_000)
    with client.threads:
        outcome = asyncio.run(client.do("read", "k", None, Errors()))
    return "damaged" if str(outcome.get("value")).startswith(PREFIX) else outcome["type"]


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        ([WHOLE], "ok"),
        ([HALF, HALF], "damaged"),
        ([HALF, WHOLE], "damaged"),
        ([WHOLE + HALF] * 2, "damaged"),
        (["\0" * 100] * 2, "damaged"),
        ([HALF.encode() + b"\xff"] * 2, "damaged"),
        ([HALF], "fail"),  # the node died in its response
        ([HALF, WHOLE.removeprefix(HALF)], "fail"),  # the adapter did not wait for all of it
        (['{"value": ' + HALF] * 2, "fail"),
        (["not the leader"] * 2, "fail"),
        ([], "fail"),
    ],
    ids=lambda value: value if isinstance(value, str) else len(value),
)
def test_an_adapter_that_parses_payloads(responses, expected):
    assert read(responses) == expected


@pytest.mark.parametrize("stored", [HALF[:20], "", b"\xff\xfe\xfd"])
def test_decode_value_reports_any_damage(stored):
    assert read([stored], decode_value) == "damaged"


@pytest.mark.parametrize(("stored", "outcome"), [("", "ok"), ("[1", "ok"), (None, "StoreError")])
def test_a_library_has_no_message_that_could_be_at_fault(stored, outcome):
    class Library(splitbrain.Embedded):
        def read(self, _db, _key):
            return json.loads(stored)

    kind, value = json.loads(_Session(Library(), object())._respond("read", "k"))
    assert (kind, value.startswith(PREFIX)) == (outcome, outcome == "ok")


class DecodeError(Exception):
    """The exception of a user's own codec."""


@pytest.mark.parametrize(
    ("error", "is_of_decoder"),
    [
        (struct.error("bad"), True),
        (csv.Error("bad"), True),
        (DecodeError("bad"), True),
        (shutil.Error("busy"), False),
    ],
)
def test_a_decoder_is_told_by_its_class_and_module(error, is_of_decoder):
    class Library(splitbrain.Embedded):
        def read(self, _db, _key):
            raise error

    _, value = json.loads(_Session(Library(), object())._respond("read", "k"))

    assert value.startswith(PREFIX) == is_of_decoder
    assert is_decoding_error(Errors().short(error)) == is_of_decoder
