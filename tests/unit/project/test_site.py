"""The manual as a site: all pages are in its menu, and all links lead somewhere."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytest.importorskip("properdocs")
ROOT = Path(__file__).parents[3]


def build(root):
    return subprocess.run(
        [sys.executable, "-m", "properdocs", "build", "--strict", "--site-dir", str(root / "site")],
        check=False,
        cwd=root,
        capture_output=True,
        text=True,
    )


@pytest.fixture
def copy(tmp_path):
    shutil.copytree(ROOT / "docs", tmp_path / "docs")
    for name in ("README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "CHANGELOG.md", "properdocs.yml"):
        shutil.copy(ROOT / name, tmp_path)
    return tmp_path


@pytest.mark.integration
def test_the_site_builds(copy):
    done = build(copy)
    assert done.returncode == 0, done.stderr
    index = (copy / "site" / "index.html").read_text()
    assert all(f'href="{page}.html"' in index for page in ("tutorial", "architecture", "contributing"))
    assert "Clients (<code>harness/run/worker.py</code>)" in index

    tutorial = (copy / "site" / "tutorial.html").read_text()
    assert 'id="3-shrink-the-failure"' in tutorial, "other pages link to it"
    assert '<span class="k">class</span>' in tutorial, "code has syntax colours"
    moved = (copy / "site" / "sweep-rules.html").read_text()
    assert '"#liveness": "exemptions.html#liveness"' in moved
    assert '"sweeps.html" + location.hash' in moved
    for page in (copy / "site").rglob("*.html"):
        loaded = re.findall(
            r'<(?:script|link|img)\b[^>]* (?:src|href)="((?:https?:)?//[^"]*)', page.read_text()
        )
        assert loaded == [], "the site loads nothing from other hosts"


@pytest.mark.integration
def test_a_page_outside_the_menu_and_a_dead_link_stop_it(copy):
    (copy / "docs" / "lost.md").write_text("# Lost\n\n[nowhere](nowhere.md)\n")
    done = build(copy)
    assert done.returncode == 1
    assert "lost.md" in done.stderr
    assert "nowhere.md" in done.stderr
