"""Run the commands of a page of the manual, in an empty directory with the files that the page shows."""

import contextlib
import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

from tests.support import mydb
from tests.support.dask_cluster import dask_cluster

ROOT = Path(__file__).parents[1]
PAGES = (
    "README.md",
    *(
        f"docs/{name}.md"
        for name in (
            "maelstrom", "history-format", "nightly", "sweeps", "reproducing", "own-workload", "own-model",
            "own-system", "docker", "workloads", "transactions", "faults", "fault-plans", "store", "simulator",
            "raft", "convert",
        )
    ),
)  # fmt: skip
#: The guides that open with a transcript. `tests/e2e/manual/test_guides.py` compares most with the real output, and
#: `tests/system/test_cluster_docker.py` those that need containers.
GUIDES = tuple(
    f"docs/{name}.md"
    for name in (
        "how-a-test-works", "docker", "history-format", "sweeps", "nightly", "reproducing", "virtual", "failpoints",
        "disks",
    )
)  # fmt: skip
#: The extra or the package that a page tells its reader to install.
INSTALLS = {
    "docs/sweeps.md": "{wheel}[dask]",
    "docs/faults.md": "{wheel}[databases]",
    "docs/simulator.md": "pytest",
}
#: Options that are appended to keep a command short; the last occurrence of an option wins.
SHORTER = {
    "sweep --budget": "--budget 2s --jobs 1",
    "sweep --": "--seeds 0:2 --time-limit 20 --jobs 1",
    "nightly": "--budget 10s --jobs 1",
    "--cluster ": "--time-limit 30",
    "--test-count": "--test-count 1 --time-limit 20",
}
#: The commands that end with exit code 1, and those that ask a question; all others must end with 0.
INVALID = re.compile(
    r"(?<!hunt )--bug |splitbrain (replay|shrink) |\./broadcast\.py|etcd\.log|stale\.jsonl|absent=\w+"
)
AMBIGUOUS = re.compile(r"errors\.jsonl --model \S+$|ops\.csv$")
TRANSACTION = "{{:process 0, :type :{}, :f :txn, :value [[:append 1 1]]}}\n"
STALE_READ = (("write", 1, 1), ("write", 2, 2), ("read", "nil", 1))


def blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)


def commands(page):
    """Return the page's command lines of `splitbrain` and `pytest`."""
    text = re.sub(r"\\\n\s*", "", (ROOT / page).read_text())
    # `confirm` needs a saved failure; tests/e2e/nightly/test_red_to_green.py runs it.
    # mydb.toml needs a completed template; tests/system/test_first_nights.py completes each.
    return re.findall(
        r"^(?:\$ |    )((?:splitbrain|pytest) (?!confirm|\w+ mydb\.toml).*?)(?: +#.*)?$", text, re.MULTILINE
    )


def findings():
    """Return the command that replays each saved finding."""
    folders = re.findall(r"examples/failures/[\w-]+", (ROOT / "docs/findings.md").read_text())
    return [f"splitbrain replay {folder}" for folder in folders]


def exit_code(command):
    return 254 if AMBIGUOUS.search(command) else int(bool(INVALID.search(command)))


class Transcript(NamedTuple):
    """A command of a page, and the lines that are shown below it. `...` stands for omitted lines or words."""

    command: str
    lines: list[str]

    def assert_matches(self, output, *, any_numbers=False):
        """Compare without indentation and timestamps. With `any_numbers`, the result holds for every seed."""

        def normalize(line):
            line = re.sub(r"\d{8}T\d{6}", "#", line)
            if any_numbers:  # also a read's null, and the plural of what is counted
                line = re.sub(r"(?<=# fault)s", "", re.sub(r"\d+(\.\d+)?|null", "#", line))
            return " ".join(line.split())

        pattern = "".join(
            r"(?:.*\n)*?"
            if line == "..."
            else ".*".join(map(re.escape, normalize(line).split("..."))) + r"\n"
            for line in self.lines
        )
        printed = "".join(f"{normalize(line)}\n" for line in output.splitlines())
        assert re.fullmatch(pattern, printed), f"`{self.command}` prints:\n{output}"


def transcripts(page):
    """Return the commands of the page's `console` blocks that show their output."""
    parts = (
        part for block in blocks(page, "console") for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]
    )
    found = (
        Transcript(command.partition(" #")[0].strip(), lines)
        for command, *lines in map(str.splitlines, parts)
    )
    return [transcript for transcript in found if transcript.lines]


def files(page):
    """Return the files that the page tells its reader to write, or assumes that the reader has."""
    python, name = blocks(page, "python"), Path(page).stem
    write = {"process": 0, "f": "write", "value": 1}
    found = {
        "history.jsonl": "".join(json.dumps(write | {"type": kind}) + "\n" for kind in ("invoke", "ok")),
        "history.edn": TRANSACTION.format("invoke") + TRANSACTION.format("ok"),
        "etcd.log": "".join(
            f"0\t:invoke\t:{f}\t{given}\n0\t:ok\t:{f}\t{got}\n" for f, given, got in STALE_READ
        ),
        "splitbrain.toml": blocks("docs/nightly.md", "toml")[0],
    }
    match name:
        case "maelstrom":
            found |= {"echo.py": python[0], "broadcast.py": python[1]}
        case "history-format":
            stale, errors, with_header = blocks(page, "json")
            lines = stale.splitlines(keepends=True)
            lines[3], lines[4] = lines[4], lines[3]
            found |= {"stale.jsonl": stale, "overlap.jsonl": "".join(lines), "errors.jsonl": errors}
            found["history.jsonl"] = with_header
            found["client-0.jsonl"] = '{"f": "write", "value": 1, "start": 10, "end": 30}\n'
            found["client-1.jsonl"] = '{"f": "read", "value": 1, "start": 20, "end": 40}\n'
        case "history-rules":
            found["ops.csv"] = blocks(page, "csv")[0]
        case "convert":
            found |= {"client.log": blocks(page, "text")[0], "layout.py": python[0]}
        case "own-workload":
            found["mine.py"] = "\n".join(python)
        case "own-system" | "docker":
            examples = blocks("docs/own-system.md", "python")
            found["mydb.py"] = next(block for block in examples if block.startswith("# mydb.py"))
        case "simulator":
            found["test_values.py"] = python[0]
        case "own-model":
            found["my_models.py"] = python[0]
        case "fault-plans":
            found["faults.json"] = blocks(page, "json")[0]
        case "workloads":
            steps = (("invoke", "add", 1), ("ok", "add", 1), ("invoke", "read", "nil"), ("ok", "read", "[1]"))
            found["history.edn"] = "".join(
                "{{:process 0, :type :{}, :f :{}, :value {}}}\n".format(*s) for s in steps
            )
    return found


def two_versions_of_etcd(cwd):
    """Install this machine's etcd in `old/bin` and `new/bin`; the old copy reports another patch version."""
    program = Path(shutil.which("etcd"))
    printed = subprocess.run([program, "--version"], capture_output=True, check=True).stdout
    version = re.search(rb"Version: (\S+)", printed)[1]
    other = version[:-1] + (b"1" if version.endswith(b"0") else b"0")
    for folder, reported in (("old", other), ("new", version)):
        copy = cwd / folder / "bin" / "etcd"
        copy.parent.mkdir(parents=True)
        copy.write_bytes(program.read_bytes().replace(version, reported))
        copy.chmod(0o755)


@contextlib.contextmanager
def servers(page, cwd, scripts):
    """Provide the servers that the page assumes its reader has; yield the values of the page's placeholders."""
    match Path(page).stem:
        case "own-system":
            with mydb.installed(cwd, scripts):
                yield {"init mydb": "init template"}  # mydb.py is the page's adapter
        case "docker":
            with mydb.installed(cwd, scripts) as prefix, mydb.image(cwd, scripts) as name:
                yield {"shop-": f"{prefix}-", "registry.example.com/mydb:1.4": name}
        case "sweeps":
            with dask_cluster(cwd, workers=1, threads=1, python=scripts / "python") as (address, _):
                yield {"tcp://scheduler:8786": address}
        case "faults":
            two_versions_of_etcd(cwd)
            yield {}
        case _:
            yield {"MODULE:FUNCTION": "test_values:test_a_value_survives"}


def run_page(page, cwd, scripts):
    """Run the commands with the programs of the folder `scripts`, and return those that end wrongly."""
    with servers(page, cwd, scripts) as placeholders:
        return run_commands(page, cwd, scripts, placeholders)


def run_commands(page, cwd, scripts, placeholders):
    for name, text in files(page).items():
        (cwd / name).write_text(text)
        (cwd / name).chmod(0o755)
    examples = shutil.copytree(ROOT / "examples/maelstrom", cwd / "examples")
    shutil.copytree(ROOT / "examples/tinyraft", examples / "tinyraft")
    environment = os.environ | {"PATH": f"{scripts}{os.pathsep}{os.environ['PATH']}"}
    (cwd / "store").mkdir()
    wrong = []
    for command in commands(page):
        (cwd / "node").unlink(missing_ok=True)
        (cwd / "node").symlink_to(examples / ("lin_kv.py" if "lin-kv" in command else "broadcast.py"))
        shorter = next((options for words, options in SHORTER.items() if words in command), "")
        line = re.sub(r"store/\d{8}T\S+", "latest", f"{command} {shorter}")
        for placeholder, value in placeholders.items():
            line = line.replace(placeholder, value)
        done = subprocess.run(
            ["sh", "-c", line],
            cwd=cwd,
            env=environment,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode != exit_code(command):
            wrong.append(f"{command}: exit code {done.returncode}\n{(done.stdout + done.stderr)[-1500:]}")
    return wrong
