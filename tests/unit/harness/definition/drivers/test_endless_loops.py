"""Only an operation that keeps making calls is interrupted after its timeout."""

import asyncio
import queue
import threading

import pytest

from splitbrain.harness.definition.drivers import endless_loops


@pytest.mark.parametrize("is_looping", [True, False])
def test_a_looping_thread_is_interrupted_and_a_blocked_one_is_not(monkeypatch, is_looping):
    requests, responses, errors = queue.SimpleQueue(), queue.SimpleQueue(), []

    def request():
        requests.put(None)
        return responses.get()

    def operation():
        try:
            while request():
                pass
        except endless_loops.EndlessLoop as error:
            errors.append(error)

    async def sleep(_seconds):
        if is_looping:
            responses.put(True)
            requests.get()

    thread = threading.Thread(target=operation)
    thread.start()
    requests.get()
    monkeypatch.setattr(endless_loops.asyncio, "sleep", sleep)
    asyncio.run(endless_loops.interrupt_if_looping(lambda: thread.ident))
    responses.put(False)
    thread.join()
    assert len(errors) == is_looping
