"""The host of an embedded store classifies the exceptions of operations."""

import json
import os
import sys

import pytest

import splitbrain
from splitbrain.adapters import Aborted
from splitbrain.harness.systems.embedded import host


@pytest.mark.parametrize(
    ("declared", "error", "outcome"),
    [
        ({}, KeyError, "StoreError"),
        ({}, BaseException, "exit"),
        ({"fatal_errors": (Exception,)}, KeyError, "exit"),
        ({"fatal_errors": (Exception,)}, Aborted, "Aborted"),
        ({"fatal_errors": (Exception,)}, splitbrain.Refused, "Refused"),
        ({"fatal_errors": (Exception,), "aborts": (LookupError,)}, KeyError, "Aborted"),
        ({"fatal_errors": (Exception,), "refusals": (KeyError,)}, KeyError, "Refused"),
        ({"fatal_errors": (KeyError,), "aborts": (LookupError,)}, KeyError, "exit"),
    ],
)
def test_the_most_specific_declaration_decides(monkeypatch, declared, error, outcome):
    def write(*_):
        raise error("no")

    monkeypatch.setattr(os, "_exit", sys.exit)
    system = type("Store", (splitbrain.Embedded,), declared | {"write": write})()
    try:
        seen = json.loads(host._Session(system, None)._respond("write", "x", 1))[0]
    except SystemExit:
        seen = "exit"
    assert seen == outcome
