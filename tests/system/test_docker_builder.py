"""Images that are built where the engine's builder is gone are those that it would build."""

import pytest

from splitbrain.harness.clusters.docker import builder, images

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]

NAME = "splitbrain-test-builder"
RECIPE = """
ARG BASE=nothing
FROM ${BASE}
USER root
# A comment between the lines of a step.
RUN mkdir /made && \\
  # and within one
  echo from a step >/made/file
COPY folder /copied
COPY single /copied/into/
COPY single /copied/as
ENV ONE=1 TWO=2
RUN echo $ONE$TWO >/made/numbers
EXPOSE 7000 8000
VOLUME /made
USER 10001:10001
CMD ["sh", "-c", "id -u; cat /made/* /copied/* /copied/into/*; stat -c %u:%a /copied/as"]
"""


@pytest.fixture
def context(tmp_path):
    (tmp_path / "folder").mkdir()
    (tmp_path / "folder" / "inner").write_text("inner\n")
    (tmp_path / "single").write_text("single\n")
    (tmp_path / "single").chmod(0o755)
    (tmp_path / "Dockerfile").write_text(RECIPE)
    return tmp_path


class WithoutBuilder:
    """An engine that answers everything, but does not build."""

    def __init__(self, engine):
        self._engine = engine
        self.images = self

    def __getattr__(self, name):
        return getattr(self._engine if name == "containers" else self._engine.images, name)

    def build(self, **_options):
        raise OSError("404: page not found")


def built(client, engine, context):
    arguments = {"BASE": images.node_image()}
    image = builder.build(client, context, f"{NAME}:1", arguments, {"some": "two words"})
    try:
        said = engine.containers.run(image.id, remove=True)
        config = engine.images.get(f"{NAME}:1").attrs["Config"]
    finally:
        engine.images.remove(image.id, force=True)
    kept = {name: config[name] for name in ("User", "Cmd", "Entrypoint", "ExposedPorts", "Volumes")}
    return said, kept, config["Labels"]["some"], {"ONE=1", "TWO=2"} <= {*config["Env"]}


@pytest.mark.long
def test_the_image_is_the_same(engine, context):
    expected = built(engine, engine, context)
    assert b"10001\n" in expected[0]
    assert b"from a step\n12\n" in expected[0]
    assert built(WithoutBuilder(engine), engine, context) == expected
    assert not engine.containers.list(all=True, filters={"ancestor": images.node_image(), "name": NAME})


def test_a_step_that_fails_is_told_in_its_own_words(engine, context):
    (context / "Dockerfile").write_text("ARG BASE\nFROM ${BASE}\nRUN echo no such thing; exit 3\n")
    for client in (engine, WithoutBuilder(engine)):
        with pytest.raises(builder.BuildError, match="no such thing"):
            builder.build(client, context, f"{NAME}:2", {"BASE": images.node_image()}, {})
