"""Configuration, plans and `init`: limits, ordinary spellings, and errors that name the line and the rule."""

import argparse
import ast
import gzip
import json
import tomllib

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from splitbrain.checkers.formats.nesting import DEPTH_MAX
from splitbrain.harness.commands import init
from splitbrain.harness.definition import config, plan
from splitbrain.harness.definition.plan import documents
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.search.nightly import settings as nightly

KILL = '{"id":"a","start_ms":200,"stop_ms":600,\n"fault":{"fault":"kill","aim":"named","nodes":["n1"]}}'
SHARED_FILE = settings(max_examples=80, suppress_health_check=[*HealthCheck])


@pytest.fixture
def file(tmp_path):
    def write(text):
        path = tmp_path / "file"
        path.write_bytes(text if isinstance(text, bytes) else text.encode())
        return path

    return write


@pytest.fixture(scope="module")
def stored_plan():
    return plan.encode(plan.draw(config.Config(time_limit_s=1, rate_hz=3, faults=()), 1)).decode()


def test_none_is_no_fault(file):
    assert config.load(file('faults = ["none"]'), {}).faults == ()
    assert plan.draw(config.Config(faults=("none",), time_limit_s=1), 1).faults == ()


def test_a_whole_number_may_have_a_point(file, stored_plan):
    assert documents.read_faults(file(f"[{KILL.replace('200', '200.0')}]"))[0].start_ms == 200
    assert (
        plan.encode(plan.read(file(stored_plan.replace('"seed": 1,', '"seed": 1.0,')))).decode()
        == stored_plan
    )
    assert config.load(file("nodes = 3.0"), {}).nodes == 3


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("rate_hz = 1e9", "give a number from 0.000001 to 1000000"),
        ("time_limit_s = 1e-9", "from 0.001 to 86400"),
        ("rate_hz = -1", "from 0.000001"),
        ("nodes = 'many'", "give a whole number"),
        ("nodez = 3", "unknown field `nodez`"),
        ("via = 'air'", "give one of"),
        (f"compose_file = '{'a' * 256}'", "more than 255 bytes"),
    ],
)
def test_an_error_in_a_setting_names_its_line_and_the_rule(file, text, message):
    with pytest.raises(ConfigError, match=rf"{message}.* \(line 3\)$"):
        config.load(file(f"# rate_hz = 1\nkeys = 2\n{text}\n"), {})
    with pytest.raises(ConfigError, match=rf"suite 'b'.*{message}.* \(line 3\)$"):
        nightly.read(file(f'[suites."b"]\nkeys = 2\n{text}\n[suites.c]\n{text}'))


def test_an_option_is_not_blamed_on_the_file(file):
    with pytest.raises(ConfigError, match=r"^nodes is 100; [^(]*$"):
        config.load(file("nodes = 3"), {"nodes": 100})


@pytest.mark.parametrize("name", ["größe", "_a", "a" * 61])
def test_the_rule_for_names_of_suites_is_the_real_one(file, name):
    with pytest.raises(
        ConfigError, match=r"1 to 60 ASCII letters.*begins with a letter or a digit.*\(line 2\)"
    ):
        nightly.read(file(f'\n[suites."{name}"]'))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f"[\n{KILL},\n]", r"trailing comma in array \(line 4, column 1\)"),
        (f"[\n{KILL}", r"truncated \(line 3\)"),
        (f"[{KILL},\n{KILL.replace('named', 'nameless')}]", r"\(line 4\); give one of"),
        (f"[{KILL},\n{KILL.replace('nodes', 'nodez')}]", r"unknown field `nodez`.*\(line 4\)"),
        (f"[\n{KILL.replace('200', '200.5')}]", r"Expected `int`.*\(line 2\)"),
        (f"[\n{KILL.replace('200', '900')}]", r"out of order.*\(line 2\)"),
        (b'[\n"\xe4"]', "line 2 is not UTF-8"),
    ],
)
def test_an_error_in_a_fault_plan_names_its_line(file, text, message):
    with pytest.raises(ConfigError, match=message):
        documents.read_faults(file(text))


@pytest.mark.parametrize(
    "text", ["a = " + "[" * 2000 + "]" * 2000, "a = " + "{a = " * 2000 + "1" + "}" * 2000], ids=len
)
def test_a_configuration_that_is_nested_too_deeply(file, text):
    with pytest.raises(ConfigError, match="nested too deeply"):
        config.read_toml(file(text))


def test_the_depth_of_a_plan(file, stored_plan):
    def with_value(depth):
        fields = json.loads(stored_plan)
        fields["ops"][0]["value"] = "VALUE"
        return file(json.dumps(fields).replace('"VALUE"', "[" * (depth - 3) + "]" * (depth - 3)))

    assert plan.read(with_value(DEPTH_MAX)).ops[0].value
    with pytest.raises(ConfigError, match="line 1 is nested deeper than 200"):
        plan.read(with_value(DEPTH_MAX + 1))


@pytest.mark.parametrize("stored", [bytes, gzip.compress])
def test_the_sizes_of_documents(file, stored_plan, stored, monkeypatch):
    monkeypatch.setattr(documents, "PLAN_BYTES_MAX", 8 << 10)
    monkeypatch.setattr(documents, "FAULT_PLAN_BYTES_MAX", 1 << 10)
    for read, text, size, limit in (
        (plan.read, stored_plan, 8 << 10, "8 KiB"),
        (documents.read_faults, f"[{KILL}]", 1 << 10, "1 KiB"),
    ):
        assert read(file(stored(text.encode().ljust(size))))
        with pytest.raises(ConfigError, match=f"exceeds the size limit of {limit}"):
            read(file(stored(text.encode().ljust(size + 1))))


@pytest.mark.parametrize(
    ("at", "beyond", "message"),
    [
        (
            "rate_hz = 5000\ntime_limit_s = 1000",
            "rate_hz = 5000.001\ntime_limit_s = 1000",
            "5000000 operations",
        ),
        (f"store = '{'a' * 255}'", f"store = '{'a' * 254}\\u00e4'".replace("'", '"'), "255 bytes"),
    ],
)
def test_a_setting_at_and_beyond_its_limit(file, at, beyond, message):
    assert config.load(file(at), {})
    with pytest.raises(ConfigError, match=message):
        config.load(file(beyond), {})


def test_the_longest_name_of_a_suite(file):
    assert nightly.read(file(f"[suites.{'a' * nightly.SUITE_NAME_CHARS_MAX}]"))


def test_how_far_a_plan_reaches_past_its_time_limit(file, stored_plan):
    def reaching(extra_us, extra_ms):
        fields, last_s = json.loads(stored_plan), 1 + int(plan.model.BEYOND_S_MAX)
        fields["ops"][-1]["at_us"] = last_s * 10**6 + extra_us
        fields["faults"] = [json.loads(KILL) | {"stop_ms": last_s * 1000 + extra_ms}]
        return plan.read(file(json.dumps(fields)))

    assert reaching(0, 0).faults
    for extra, message in (((1, 0), "an operation is planned at"), ((0, 1), "the fault a lasts until")):
        with pytest.raises(ConfigError, match=message):
            reaching(*extra)


VALUES = st.sampled_from(
    ["1", "-1", "0", "2.0", "1e999", "nan", "inf", "9" * 30, "9" * 400, "9" * 5_000, "true", "null", '""', '"kill"',
     '"\\u0000"', '"\\ud800"', "[]", "[1]", '["kill("]', "{}", "2026-01-01", "[" * 500, '"']
)  # fmt: skip


def read_or_rejected(read, path):
    """Whether the reader gives a value, or an error message that is one line."""
    try:
        return read(path) is not None
    except ConfigError as error:
        return "\n" not in str(error)


@SHARED_FILE
@given(st.dictionaries(st.sampled_from(config.Config.__struct_fields__), VALUES, min_size=1, max_size=2))
def test_generated_configurations(file, values):
    text = "".join(f"{name} = {value}\n" for name, value in values.items())
    assert read_or_rejected(lambda path: config.load(path, {}), file(text))


@SHARED_FILE
@given(
    st.sampled_from(["budget", "runs", "failures", "artifacts", "artifacts_size", "suites.a.share"]), VALUES
)
def test_generated_nightly_settings(file, name, value):
    assert read_or_rejected(nightly.read, file(f"{name} = {value}\nsuites.a.time_limit_s = 0.1"))


@SHARED_FILE
@given(st.data(), VALUES)
def test_generated_plans(file, stored_plan, data, value):
    def leaves(parent):
        for name, member in parent.items() if isinstance(parent, dict) else enumerate(parent):
            yield parent, name
            if isinstance(member, dict | list):
                yield from leaves(member)

    fields = json.loads(stored_plan) | {"faults": [json.loads(KILL)]}
    places = list(leaves(fields))
    parent, name = places[data.draw(st.integers(0, len(places) - 1))]
    parent[name] = "VALUE"
    for read, part in ((plan.read, fields), (documents.read_faults, fields["faults"])):
        assert read_or_rejected(read, file(json.dumps(part).replace('"VALUE"', value)))


def test_numbers_that_no_float_holds(file, stored_plan):
    huge = "9" * 400
    with pytest.raises(ConfigError, match="lasts until more than"):
        plan.with_faults(plan.read(file(stored_plan)), file(f"[{KILL.replace('600', huge)}]"))
    with pytest.raises(ConfigError, match="give a size"):
        nightly.read(file(f"artifacts_size = {huge}\nsuites.a.time_limit_s = 0.1"))


def run_init(name, directory):
    return init.main(
        argparse.Namespace(
            name=name, directory=directory, compose=None, port=None, embedded=False, image=None, protocol=None
        )
    )


@pytest.mark.parametrize("name", ["My-DB", "a__1_", "x" * init.NAME_CHARS_MAX])
def test_init_writes_valid_files(name, tmp_path):
    assert run_init(name, tmp_path) == 0
    settings = next(tmp_path.glob("*.toml"))
    module, class_name = tomllib.loads(settings.read_text())["system"].split(":")
    (suite,) = nightly.read(settings).suites
    assert nightly._NAME.fullmatch(suite.name)
    assert ast.parse((tmp_path / f"test_{module}").read_text()).body
    assert ast.parse((tmp_path / module).read_text()).body[-1].name == class_name


@pytest.mark.parametrize(
    "name", ["größe", "_", "_1", "none", "true_", "socket", "splitbrain", "x" * 61, "a\n"]
)
def test_init_rejects_names_whose_files_would_not_work(name, tmp_path):
    with pytest.raises(ConfigError, match="name is"):
        run_init(name, tmp_path)
    assert not list(tmp_path.iterdir())
