"""Users' text stays text in drawings and printed commands."""

import json
import os
import shutil
import subprocess
from xml.etree import ElementTree as ET

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.checkers.verdict import drawing, figures
from splitbrain.checkers.verdict.text import one_line, shell_command

HOSTILE = "</text><script>&\"'\\\0\x1b[2J\x9b\r\u202e\ud800\uffff"


def test_drawings_are_well_formed_and_printable():
    box = figures.Box(0, HOSTILE, HOSTILE, "ok", 0, 1)
    arrow = figures.Arrow(figures.START, 0, "saw", HOSTILE, True)
    figure = figures.Figure(HOSTILE, HOSTILE, (box,), (arrow,), (HOSTILE,))
    svg = drawing.svg(figure)
    assert svg.isprintable()
    assert one_line(HOSTILE) in [element.text for element in ET.fromstring(svg)]
    assert drawing.dot(figure).replace("\n", "").isprintable()


@given(st.text())
def test_escaping_json_keeps_its_value(text):
    assert json.loads(one_line(json.dumps(text, ensure_ascii=False))) == text


@pytest.mark.skipif(shutil.which("bash") is None, reason="needs bash")
def test_a_printed_command_gives_the_shell_the_same_words():
    words = ["a b", "$(id)", "it's\n\\1", "\x1b[2J7", "\x9b\udcff\N{EURO SIGN}", ""]
    command = shell_command("printf", r"%s\0", *words)
    assert command.isprintable()
    printed = subprocess.run(["bash", "-c", command], capture_output=True, check=True).stdout
    assert printed.split(b"\0")[:-1] == [os.fsencode(word) for word in words]
