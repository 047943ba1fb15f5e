"""The adapter of server.py."""

import runpy
from pathlib import Path

EXAMPLE = Path(__file__).parents[3] / "examples" / "tinyraft"


class Hasty(runpy.run_path(str(EXAMPLE / "adapter.py"))["Tiny"]):
    failover_s, restart_s = 0.6, 0.2
    survives = ("power-loss",)

    def start(self, node):
        python, flag, tinyraft, *arguments = super().start(node)
        return [python, flag, str(Path(__file__).with_name("server.py")), *arguments, tinyraft]
