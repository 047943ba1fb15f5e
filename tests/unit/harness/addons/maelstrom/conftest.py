import pytest


@pytest.fixture
def node(tmp_path):
    def make(*parts, mode=0o755, name="node.py"):
        path = tmp_path / name
        path.write_text("".join(parts))
        path.chmod(mode)
        return path

    return make
