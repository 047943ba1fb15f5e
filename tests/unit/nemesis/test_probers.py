"""Programs that probe links: started once, though short faults end before their probes do."""

import asyncio

import pytest

from splitbrain.nemesis.linux.probers import Probers


class Program:
    """Answers with its question, when it is let."""

    def __init__(self):
        self.asked, self.may_answer, self.is_closed = [], asyncio.Event(), False

    async def ask(self, line):
        self.asked.append(line)
        await self.may_answer.wait()
        return line

    async def close(self):
        self.is_closed = True


def test_a_question_that_is_given_up_costs_no_program_and_its_answer_is_nobody_elses():
    started = []

    async def start(node):
        started.append((node, Program()))
        return started[-1][1]

    async def main():
        probers = Probers(start)
        for number in range(3):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.01):
                    await probers.ask("n1", f"short {number}")
        ((_, program),) = started
        assert program.asked == ["short 0"], "the others waited for its answer"
        program.may_answer.set()
        assert await probers.ask("n1", "next") == "next"
        await probers.leave_all()
        assert program.is_closed
        await probers.open("n1")
        assert len(started) == 2

    asyncio.run(main())


def test_a_program_is_ended_in_the_middle_of_its_answer():
    program = Program()

    async def start(_):
        return program

    async def main():
        probers = Probers(start)
        asking = asyncio.create_task(probers.ask("n1", "long"))
        await asyncio.sleep(0.01)
        await probers.leave("n1")
        assert program.is_closed
        assert await asking == ""

    asyncio.run(main())


def test_a_late_answer_is_not_taken_for_the_next_one():
    """Nobody waited for the first any more when its time was over; it may still come."""
    programs = []

    class Late(Program):
        async def ask(self, line):
            await super().ask(line)
            return "nothing within 30 s" if line == "first" else line

    async def start(_):
        programs.append(Late())
        return programs[-1]

    async def main():
        probers = Probers(start)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await probers.ask("n1", "first")
        programs[0].may_answer.set()
        asking = asyncio.create_task(probers.ask("n1", "second"))
        await asyncio.sleep(0.01)
        programs[1].may_answer.set()
        assert await asking == "second"
        assert (programs[0].asked, programs[0].is_closed) == (["first"], True)

    asyncio.run(asyncio.wait_for(main(), 10))


def test_all_programs_are_ended_though_one_refuses():
    programs = {}

    class Stubborn(Program):
        async def close(self):
            raise OSError("the connection is gone")

    async def start(node):
        programs[node] = Stubborn() if node == "n1" else Program()
        return programs[node]

    async def main():
        probers = Probers(start)
        for node in ("n1", "n2"):
            await probers.open(node)
        with pytest.raises(OSError, match="is gone"):
            await probers.leave_all()
        assert programs["n2"].is_closed

    asyncio.run(main())
