"""What a user sees of each check of a run. Golden files hold the pass, and of each other run the lines that differ."""

import json
import re

import pytest

from splitbrain.checkers.compiled import fast
from splitbrain.harness.commands import layout
from splitbrain.harness.report import page, summary
from splitbrain.harness.search.subjects.shrinking import stored_timeline
from tests.support.made_up_runs import CASES, Case, outage, sealed_run

HEADINGS = re.compile(r'<h[12]>([^<]*)|<p class="lead">([^<]*)(?:</p><p class="rule">([^<]*))?|<li>([^<]*)')


def results_lines(run_dir):
    """Return results.json with a line for each field, and for each check."""
    results = json.loads((run_dir / "results.json").read_text())
    checks = results.pop("checks")
    del results["history_sha256"]
    return [
        *(f"{name}: {json.dumps(value)}" for name, value in results.items()),
        f"checks: {', '.join(checks)}",
        *(f"checks.{name}: {json.dumps(check)}" for name, check in checks.items()),
    ]


def outputs(case, folder):
    """Return the lines of each output of a run, without paths and wall times."""
    run = sealed_run(case, folder)
    texts = {
        "results.json": "\n".join(results_lines(run.run_dir)),
        "report.txt": (run.run_dir / "report.txt").read_text(),
        "terminal": "\n".join(
            [*summary.evidence(run, is_verbose=False), *layout.aligned(summary.rows(run, is_verbose=False))]
        ),
        "story.txt": stored_timeline(run) if run.results.failures else "",
        "report.html": "\n".join(
            text for texts in HEADINGS.findall(page.page_of(run.run_dir)) for text in texts if text
        ),
    }
    return {name: masked(text, run.run_dir).splitlines() for name, text in texts.items()}


def masked(text, run_dir):
    text = re.sub(rf"""[^\s"]*{run_dir.name}'?""", "RUN", text)
    text = re.sub(r'[^\s"]*(made_up_runs\.py)', r"\1", text)
    text = re.sub(
        r'(?m)^(.*"(gaps|obstacles)": |  needs ).*\n', "", text
    )  # the gaps of a run have tests of their own
    return re.sub(r"history sha256: \w+\n", "", text)


@pytest.fixture(scope="module")
def outputs_of_pass(tmp_path_factory):
    return outputs(CASES["pass"], tmp_path_factory.mktemp("pass"))


@pytest.mark.parametrize("name", CASES)
def test_the_outputs_of_a_run(name, golden, outputs_of_pass, tmp_path):
    text = ""
    for output, lines in outputs(CASES[name], tmp_path).items():
        common = [] if name == "pass" else outputs_of_pass[output]
        text += f"== {output}\n"
        text += "".join(f"{line}\n" for line in lines if line and line not in common)
    if (
        '"boxes"' in text and not fast.installed()
    ):  # interpreted code numbers a figure's positions differently
        pytest.skip("the kernels are not compiled")
    golden(f"tests/golden/checks/{name}.txt", text)


def excuses_of(execution):
    return [excuse.name for excuse in execution.results.excuses]


def external_run(outage_end_s, folder):
    settings = {"cluster": "external", "hosts": ("127.0.0.1",) * 3, "time_limit_s": 60}
    return sealed_run(Case(completion=outage(6, outage_end_s), settings=settings), folder)


def test_an_external_cluster_may_stall(tmp_path):
    execution = external_run(22, tmp_path)
    assert execution.results.verdict == "valid"
    assert "no-limit" in excuses_of(execution)


def test_an_external_cluster_must_serve_for_most_of_the_run(tmp_path):
    assert external_run(58, tmp_path).results.code == "unavailable"
