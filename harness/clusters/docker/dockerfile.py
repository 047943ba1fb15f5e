"""Reads a Dockerfile: its instructions, its build arguments, and the images that it uses."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from fnmatch import fnmatchcase
from typing import NamedTuple

_ESCAPE_DIRECTIVE = re.compile(
    r"(?i)(?:[ \t]*#[ \t]*\w+[ \t]*=.*\n)*?[ \t]*#[ \t]*escape[ \t]*=[ \t]*([\\`])"
)
_HEREDOC = re.compile(r"""\d*<<(-?)["'\\]?([^<"']+)["']?""")
_VARIABLE = re.compile(r"\$(?:(\w+)|\{(\w+)(:?[-+?]|##?|%%?|//?|))")
_SOURCE_FLAG = re.compile(r"(?i)(--from=|--mount=(?:.*,)?from=)([^,]+)")


class Instruction(NamedTuple):
    """An instruction without its continuations and comments. `start` and `end` are its offsets in the file."""

    name: str
    operands: str
    start: int
    end: int


class Dockerfile:
    """The text of a Dockerfile. Syntax errors are left for the builder to report."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._escape = directive[1] if (directive := _ESCAPE_DIRECTIVE.match(text)) else "\\"

    def instructions(self) -> Iterator[Instruction]:
        r"""Yield the instructions, without their here-documents.

        >>> [one[:2] for one in Dockerfile("# why\nARG BASE=a\nRUN one \\\n # not this\n&& two\n").instructions()]
        [('ARG', 'BASE=a'), ('RUN', 'one && two')]
        """
        lines = re.finditer(r"[^\r\n]+", self._text)
        joined, start = "", 0
        for line in lines:
            if line[0].isspace() or line[0].lstrip().startswith("#"):
                continue
            start = start if joined else line.start()
            joined += line[0].rstrip()
            if joined.endswith(self._escape):
                joined = joined[:-1]
                continue
            name, *operands = joined.split(maxsplit=1)
            yield Instruction(name.upper(), "".join(operands), start, line.end())
            if name.upper() in ("RUN", "COPY", "ADD", "ONBUILD"):
                for heredoc in filter(None, map(_HEREDOC.fullmatch, self._words(joined))):
                    indentation = "\t" if heredoc[1] else ""
                    next((last for last in lines if last[0].lstrip(indentation) == heredoc[2]), None)
            joined = ""

    def global_variables(self, arguments: Mapping[str, str], predefined: Mapping[str, str]) -> dict[str, str]:
        """Return the variables that FROM can use: those declared before the first one, given the build's arguments."""
        variables = {name: arguments.get(name, value) for name, value in predefined.items()}
        for instruction in self.instructions():
            if instruction.name != "ARG":
                break
            for word in self._words(instruction.operands):
                name, has_default, default = word.partition("=")
                if name in arguments:
                    variables[name] = arguments[name]
                elif has_default:
                    variables[name] = self.expand(default, variables)
        return variables

    def with_images(self, replacement: Callable[[str], str | None], variables: Mapping[str, str]) -> str:
        """Return the text with each image of FROM, `--from` and `--mount` replaced, if it has a replacement."""
        stages: set[str] = set()

        def replaced(image: str) -> str | None:
            return None if image.lower() in stages else replacement(image)

        text, copied_to = "", 0
        for name, operands, start, end in self.instructions():
            words, changed = self._words(operands), operands
            for word in words[1:] if name == "ONBUILD" else words:
                if not word.startswith("--"):
                    break
                source = _SOURCE_FLAG.match(self.expand(word, variables))
                if source and (image := replaced(source[2])):
                    flag = re.sub(r"""(?i)((?:^--|[=,"'])from=["']?)[^,"']+""", rf"\g<1>{image}", word)
                    changed = changed.replace(word, flag, 1)
            flags = [word for word in words if word.startswith("--")]
            if name == "FROM" and len(words) > len(flags):
                base, *alias = words[len(flags) :]
                if image := replaced(self.expand(base, variables)):
                    changed = " ".join([*flags, image, *alias])
                stages.update(stage.lower() for stage in alias[1:])
            if changed != operands:
                text += f"{self._text[copied_to:start]}{name} {changed}"
                copied_to = end
        return text + self._text[copied_to:]

    def expand(self, word: str, variables: Mapping[str, str]) -> str:
        """Substitute the variables in a word, and remove its quotes and escapes."""
        # For each open `${`: the text and the quote before it, and its name and operator.
        enclosing: list[tuple[str, str, re.Match[str]]] = []
        text, quote, at = "", "", 0
        while at < len(word):
            character, variable = word[at], _VARIABLE.match(word, at)
            at += 1
            if character in (quote or "'\""):
                quote = "" if quote else character
            elif quote == "'":
                text += character
            elif character == self._escape:
                text += word[at : at + 1]
                at += 1
            elif variable and variable[1]:
                text += variables.get(variable[1], "")
                at = variable.end()
            elif variable:
                enclosing.append((text, quote, variable))
                text, quote, at = "", "", variable.end()
            elif character == "}" and enclosing:
                before, quote, opening = enclosing.pop()
                text = before + _modified(variables.get(opening[2]), opening[3], text)
            else:
                text += character
        return text

    def _words(self, text: str) -> list[str]:
        escape = re.escape(self._escape)
        return re.findall(rf"""(?:{escape}.|"(?:{escape}.|[^"{escape}])*"|'[^']*'|\S)+""", text)


def _modified(value: str | None, operator: str, operand: str) -> str:
    """Evaluate `${NAME<operator><operand>}`; `value` is None if the variable is not set."""
    is_set = bool(value) if operator.startswith(":") else value is not None
    text = value or ""
    cuts = sorted(range(len(text) + 1), reverse=operator in ("##", "%"))
    match operator[-1:]:
        case "-":
            return text if is_set else operand
        case "+":
            return operand if is_set else ""
        case "#":
            return next((text[cut:] for cut in cuts if fnmatchcase(text[:cut], operand)), text)
        case "%":
            return next((text[:cut] for cut in cuts if fnmatchcase(text[cut:], operand)), text)
        case "/":
            glob, _, new = operand.partition("/")
            pattern = re.escape(glob).replace(r"\*", ".*").replace(r"\?", ".")
            return re.sub(pattern, lambda _: new, text, count=1 if operator == "/" else 0)
    return text
