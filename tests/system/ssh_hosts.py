"""Containers of our own that run sshd, as hosts for `--cluster ssh`."""

import subprocess
from pathlib import Path

import pytest

from splitbrain.harness.addons.ssh.connections import Pool, parse_host
from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.run_containers import FAULT_CAPABILITIES, RunContainers

IMAGE = "splitbrain-test-sshd"
NODES = ("n1", "n2", "n3")


@pytest.fixture(scope="module")
def ssh_hosts(tmp_path_factory, engine):
    """Three machines; options that name them, and a pool to look around with."""
    directory = tmp_path_factory.mktemp("ssh")
    engine.images.build(
        path=str(Path(__file__).parent / "sshd"), tag=IMAGE, rm=True, buildargs={"BASE": images.node_image()}
    )
    box = RunContainers(engine)
    pool = None
    try:
        yield_of = start_hosts(box, directory)
        pool = Pool({node: parse_host(host) for node, host in yield_of[0].items()}, *yield_of[1])
        yield yield_of[0], yield_of[1], pool
    finally:
        if pool is not None:
            pool.close()
        box.remove()


def start_hosts(box, directory):
    key, known = directory / "key", directory / "known_hosts"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)], check=True)
    addresses = box.make_network(NODES)
    for node in NODES:
        # n3 is awkward: it allows few sessions, and its login prints a line.
        sshd = ["/usr/sbin/sshd", "-D", "-e", "-o", f"MaxSessions={2 if node == 'n3' else 10}"]
        box.create(node, IMAGE, sshd, address=addresses[node], cap_add=FAULT_CAPABILITIES)
        box.start(node)
        run_in = box._containers[node].exec_run
        script = f"echo '{key.with_suffix('.pub').read_text().strip()}' > /home/tester/.ssh/authorized_keys"
        assert run_in(["sh", "-c", script], user="tester")[0] == 0
        if node == "n3":
            script = "echo 'echo Welcome' >/home/tester/.bashrc && usermod -s /bin/bash tester"
            assert run_in(["sh", "-c", script])[0] == 0
        host_key = run_in(["cat", "/etc/ssh/ssh_host_ed25519_key.pub"])[1].decode().split()[:2]
        with known.open("a") as file:
            file.write(f"{addresses[node]} {' '.join(host_key)}\n")
    return {node: f"tester@{addresses[node]}" for node in NODES}, (str(key), str(known))
