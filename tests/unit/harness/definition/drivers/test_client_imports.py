"""The code that an adapter's clients need in a container."""

import pytest

from splitbrain.harness.clusters.docker.client_container import _imports_of

FILES = {
    "db.py": "import splitbrain\nclass Db(splitbrain.System):\n    def connect(self):\n        import driver.pool\n",
    "driver/__init__.py": "",
    "driver/pool.py": "def get():\n    from . import wire\n    import absent\n",
    "driver/wire.py": "import os, jinja2\nLOGIN = os.environ['DB_USER'], os.environ['PATH']\n",
}


@pytest.mark.integration
def test_modules_libraries_and_variables_are_found(tmp_path, monkeypatch):
    (tmp_path / "driver").mkdir()
    for name, text in (FILES | {"unrelated.py": "'CLOUD_TOKEN'"}).items():
        (tmp_path / name).write_text(text)
    for name in ("DB_USER", "CLOUD_TOKEN"):
        monkeypatch.setenv(name, "x")
    found = _imports_of(f"{tmp_path}/db.py:Db", tmp_path / "imports.json")
    assert found.files == [str(tmp_path / name) for name in FILES]
    assert (found.path, found.variables) == ([str(tmp_path)], ["DB_USER"])
    assert {one.partition("==")[0].lower() for one in found.requirements} >= {"jinja2", "markupsafe"}
