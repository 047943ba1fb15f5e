"""A read of an asyncio test that cannot decode its value keeps the test from passing, also if the test catches that."""

import contextlib
import csv
import shutil
import struct

import pytest

from splitbrain.harness.addons.asyncio import scenario


def wrapping(cause):
    error = RuntimeError("the read failed")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("error", "valid"),
    [
        (struct.error("unpack requires a buffer of 8 bytes"), "unknown"),
        (csv.Error("line contains NUL"), "unknown"),
        (wrapping(struct.error()), "unknown"),
        (shutil.Error("busy"), "valid"),
    ],
)
def test_an_exception_is_judged_by_its_class_and_module(error, valid):
    async def test(sim):
        sim.model = "register"
        with sim.operation("write", "k", 1) as write:
            write.done()
        with sim.operation("read", "k") as read:
            read.done(1)
        with contextlib.suppress(type(error)), sim.operation("read", "k"):
            raise error

    assert scenario.run(test, 1).valid == valid
