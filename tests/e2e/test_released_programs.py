"""Programs that were written from the manual of each release end as they did then; see tests/released/README.md."""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

RELEASED = Path(__file__).parents[1] / "released"


def cases():
    for snapshot in sorted(RELEASED.glob("*/interface.txt")):
        for number, line in enumerate(
            (snapshot.parent / "programs/commands.txt").read_text().splitlines(), 1
        ):
            code, commands = line.split(" ", 1)
            marks = [pytest.mark.system] * ("cluster" in commands)
            yield pytest.param(commands, int(code), id=f"{snapshot.parent.name}:{number}", marks=marks)


@pytest.mark.parametrize(("commands", "code"), list(cases()))
def test_a_released_program_ends_as_it_did(tmp_path, commands, code):
    shutil.copy(RELEASED / "server.py", tmp_path)
    for folder in RELEASED.glob("*/programs"):
        shutil.copytree(folder, tmp_path, dirs_exist_ok=True)
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    for command in commands.split(" && "):
        done = subprocess.run(
            shlex.split(command), cwd=tmp_path, env=os.environ | {"PATH": path}, capture_output=True, text=True,
            timeout=200, check=False,
        )  # fmt: skip
        assert (done.returncode, "Traceback" in done.stderr) == (code, False), done.stdout + done.stderr
