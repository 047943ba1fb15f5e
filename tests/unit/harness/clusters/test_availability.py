"""Advice names only what works on this machine, and a replay only the differences that can matter."""

import pytest

from splitbrain.harness.addons.virtual.environment import fingerprints
from splitbrain.harness.definition.config import availability
from splitbrain.harness.definition.config.availability import why_unavailable
from splitbrain.harness.definition.config.obstacles import other_cluster
from splitbrain.harness.errors import SetupError
from splitbrain.harness.store.cluster_facts import Facts
from splitbrain.harness.store.divergence import CPU_FEATURES, KERNEL, likely_source


@pytest.mark.parametrize(
    ("system", "machine", "error", "reason", "default"),
    [
        ("darwin", "arm64", "", "this machine is arm64", "docker"),
        ("darwin", "x86_64", "", "this is macOS", "docker"),
        ("linux", "aarch64", "", "this machine is aarch64", "local"),
        ("linux", "x86_64", "Operation not permitted", "cannot create namespaces", "docker"),
    ],
)
def test_a_refusal_and_the_advice_after_a_pass_agree(monkeypatch, system, machine, error, reason, default):
    monkeypatch.setattr(availability, "why_unavailable", why_unavailable)  # tests/conftest.py replaces it
    monkeypatch.setattr("sys.platform", system)
    monkeypatch.setattr("platform.machine", lambda: machine)
    monkeypatch.setattr(availability, "namespace_error", lambda *_: error)
    with pytest.raises(SetupError, match=reason):
        availability.require("virtual")
    obstacle = other_cluster("")
    assert (reason in obstacle.reason, obstacle.remedy, availability.default_cluster()) == (True, "", default)


def test_a_replay_names_the_kernel_but_neither_path_nor_harmless_cpu_features(monkeypatch):
    def facts(kernel, features, path):
        monkeypatch.setenv("PATH", path)
        return Facts(environment={KERNEL: kernel, CPU_FEATURES: features, **fingerprints([], None)})

    source = likely_source(facts("6.8", "aes", "/bin"), facts("6.1", "aes 3dnow", "/sbin:/bin"))
    assert source == "likely source: a change of the kernel (6.8, now 6.1)"
