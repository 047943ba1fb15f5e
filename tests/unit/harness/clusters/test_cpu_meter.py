"""The CPU meter, on a made-up /proc."""

import os
import shutil

import pytest

from splitbrain.harness.clusters.real.host import cpu_meter


@pytest.fixture
def usage_of(tmp_path, monkeypatch):
    """Take the counters of the threads of process 7 after each second, and return the usage in each second."""
    monkeypatch.setattr(cpu_meter, "PROC", tmp_path)

    def write_stat(folder, state="S", nice=0, exited_s=0.0):
        fields = [state, *["0"] * 40]
        fields[13], fields[16] = str(round(exited_s * os.sysconf("SC_CLK_TCK"))), str(nice)
        folder.mkdir(parents=True)
        (folder / "stat").write_text(f"7 (a) b) {' '.join(fields)}")

    def write(threads, exited_s):
        shutil.rmtree(tmp_path / "7", ignore_errors=True)
        write_stat(tmp_path / "7", exited_s=exited_s)
        for tid, (used_s, waited_s, state, nice) in enumerate(threads):
            write_stat(folder := tmp_path / "7" / "task" / str(tid), state, nice)
            (folder / "schedstat").write_text(f"{round(used_s * 1e9)} {round(waited_s * 1e9)} 1")

    def read(*seconds, exited_s=0.0):
        meter, usages = cpu_meter.CpuMeter(), []
        for now_s, threads in enumerate([[thread(0, 0)], *seconds]):
            write(threads, exited_s * now_s)
            usages.append(meter.read([7, 8], now_s))  # 8 has exited
        return usages[1:]

    return read


def thread(used_s, waited_s, state="S", nice=0):
    return used_s, waited_s, state, nice


def test_cpu_times_of_threads_add_up_and_waits_do_not(usage_of):
    (usage,) = usage_of([thread(0.01, 0.2)] * 5)

    assert usage == pytest.approx((0.05, 0.2))


def test_children_that_have_exited_have_used_the_cpu(usage_of):
    (usage,) = usage_of([thread(0, 0.9)], exited_s=0.8)

    assert usage.used_s == pytest.approx(0.8)


def test_a_long_wait_counts_while_it_lasts_and_only_once(usage_of):
    waiting = [thread(0.01, 0, "R")]

    usages = usage_of(waiting, waiting, waiting, [thread(0.02, 2.25)], [thread(0.02, 2.25)])

    assert [usage.waited_s for usage in usages] == [0, 1, 1, 0.25, 0]


def test_a_background_thread_does_not_starve_a_server_that_answers(usage_of):
    (usage,) = usage_of([thread(0.01, 0.02), thread(0.01, 0.98, "R", nice=19)])

    assert usage.waited_s == pytest.approx(0.02)


def test_an_idle_wrapper_does_not_hide_that_a_nice_server_waits(usage_of):
    (usage,) = usage_of([thread(0, 0), thread(0.01, 0.98, "R", nice=19)])

    assert usage.waited_s == pytest.approx(0.98)


@pytest.mark.parametrize(("content", "expected"), [("5 7 1", True), ("0 0 0", False), (None, False)])
def test_a_kernel_may_not_count_waits(tmp_path, monkeypatch, content, expected):
    monkeypatch.setattr(cpu_meter, "PROC", tmp_path)
    (tmp_path / "thread-self").mkdir()
    if content is not None:
        (tmp_path / "thread-self" / "schedstat").write_text(content)

    assert cpu_meter.is_available() == expected
