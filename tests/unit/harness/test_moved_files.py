"""The search for a plan's moved files stays out of directories in which other users can create them."""

import pytest

from splitbrain import Config
from splitbrain.harness.definition.config.paths import located


@pytest.mark.parametrize(("mode", "is_found"), [(0o755, True), (0o1777, False)])
def test_a_file_of_the_same_name_above_the_project(tmp_path, mode, is_found):
    folder = tmp_path / "above/project/failures/one"
    folder.mkdir(parents=True)
    (stray := tmp_path / "above/stray.py").touch()
    stray.parent.chmod(mode)
    config = located(Config(system="../../stray.py:Db"), folder / "plan.json", is_saved_failure=True)
    assert (config.system == f"{stray}:Db") == is_found
