"""Parses a ``.proto`` file. It takes what either protoc or the parser of Confluent's Java clients takes."""

from __future__ import annotations

import itertools
import re
from typing import TYPE_CHECKING, Final, NoReturn

from corral.schemas import protobuf_syntax as syntax
from corral.schemas.protobuf_syntax import Block, Field, Message, Option, Range, Word

if TYPE_CHECKING:
    from collections.abc import Iterator

_NESTING_MAX: Final = 64
"""Of braces and brackets. protoc allows 32 levels of messages."""
# Comments and strings match even if they do not end, which keeps the search linear. A name with dots is one token, as
# for Java's parser. A comment that begins with `#` is a token, because only a message in an option can have it.
_TOKEN: Final = re.compile(
    r"""(?:[\s\ufeff]++|//[^\n]*+|/\*.*?\*/)*"""
    r"""([\w.-]++(?:(?<=[\d.][eE])\+\d+)?|"(?:[^"\\]++|\\.)*+"?|'(?:[^'\\]++|\\.)*+'?|/\*.*|#[^\n}]*+|.|\Z)""",
    re.DOTALL | re.ASCII,
)
_IDENTIFIER: Final = re.compile(r"[A-Za-z_]\w*", re.ASCII)
_DOTTED: Final = re.compile(r"\.?[A-Za-z_]\w*(?:\.[A-Za-z_]\w*)*", re.ASCII)
_WORD: Final = re.compile(r"[\w.+-]+", re.ASCII)
_SEPARATOR: Final = re.compile("[.-]")
_KEY_PART: Final = re.compile(r"[\w.~!$&()*+,;=%/-]+", re.ASCII)
"""Of the name of an extension, or of the URL of a type."""
_ESCAPE: Final = re.compile(
    r"\\(?:([0-7]{1,3})|[xX]([0-9a-fA-F]{1,2})|(u[0-9a-fA-F]{4}(?:\\u[dD][c-fC-F][0-9a-fA-F]{2})?|U[0-9a-fA-F]{8})|(.))",
    re.DOTALL,
)
_CONTROL: Final = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))
_DEPTH_CHANGES: Final = {"{": 1, "[": 1, "<": 1, "}": -1, "]": -1, ">": -1}
_IMPORT_KINDS: Final = ("public", "weak", "option")
_QUOTES: Final = ('"', "'")


def parse_proto(text: str, *, skips_custom_options: bool = False) -> syntax.File:
    """The syntax tree of a text. Raises ValueError with the line and the column.

    Custom options can be most of a text. Those in brackets may be skipped without a check.
    """
    return _Parser(text, skips_custom_options).file()


def list_imports(text: str) -> list[str]:
    """The names of the files that a text imports. The rest of the text may be invalid."""
    return _Parser(text, skips_custom_options=True).imports() if "import" in text else []


class _Parser:
    def __init__(self, text: str, skips_custom_options: bool) -> None:
        self._text = text
        self._skips_custom_options = skips_custom_options
        self._tokens: list[str] = [*_TOKEN.findall(text), "", ""]
        self._at = 0
        self._depth = 0
        self._file = syntax.File()

    def _fail(self, reason: str) -> NoReturn:
        match = next(itertools.islice(_TOKEN.finditer(self._text), self._at, None), None)
        start = len(self._text) if match is None else match.start(1)
        line, column = self._text.count("\n", 0, start) + 1, start - self._text.rfind("\n", 0, start)
        raise ValueError(f"{line}:{column}: {reason}")

    def _expected(self, what: str) -> NoReturn:
        token = self._tokens[self._at]
        self._fail(f"expected {what}, but " + (f"found {token[:40]!r}" if token else "the text ends"))

    def _take(self, token: str) -> bool:
        if self._tokens[self._at] != token:
            return False
        self._at += 1
        return True

    def _require(self, token: str) -> None:
        if self._tokens[self._at] != token:
            self._expected(repr(token))
        self._at += 1

    def _choice(self, *tokens: str) -> str:
        """Take the next token if it is one of these."""
        token = self._tokens[self._at]
        self._at += token in tokens
        return token if token in tokens else ""

    def _keyword(self, *keywords: str) -> str:
        """Take one of these keywords, also from the start of a token such as ``repeated.a.B`` or ``to-1``."""
        token = self._tokens[self._at]
        if token in keywords:
            self._at += 1
            return token
        if not token.startswith(keywords):
            return ""
        if (keyword := _SEPARATOR.split(token, 1)[0]) not in keywords:
            return ""
        # In the package `stream`, Java's parser takes `stream.Event` for a type. protoc needs `stream.stream.Event`.
        parts = token.split(".")
        if parts[0] == self._file.package.partition(".")[0] and parts[1] not in ("", keyword):
            return ""
        self._tokens[self._at] = token.removeprefix(keyword)
        return keyword

    def _skip_comments(self) -> None:
        """Skip the comments of the text format."""
        while self._tokens[self._at].startswith("#"):
            self._at += 1

    def _match(self, pattern: re.Pattern[str], what: str) -> str:
        token = self._tokens[self._at]
        if not pattern.fullmatch(token):
            self._expected(what)
        self._at += 1
        return token

    def _identifier(self) -> str:
        return self._match(_IDENTIFIER, "a name")

    def _dotted(self) -> str:
        """A name with dots, which may have white space around them."""
        tokens, end = self._tokens, self._at + 1
        while tokens[end][:1] == "." or tokens[end - 1][-1:] == ".":
            end += 1
        name = "".join(tokens[self._at : end])
        if not _DOTTED.fullmatch(name):
            self._expected("a name")
        self._at = end
        return name

    def _word(self) -> Word:
        # The parser of Java's clients refuses a plus sign in an exponent.
        return Word(self._choice("-") + self._match(_WORD, "a value").replace("+", ""))

    def _integer(self) -> int:
        start = self._at
        if (token := self._tokens[start]).isdecimal() and len(token) < 10 and token[0] in "123456789":
            self._at += 1
            return int(token)
        try:
            number = syntax.parse_integer(self._word())
        except ValueError:
            number = 2**32
        if not -(2**31) <= number < 2**31:
            self._at = start
            self._expected("an integer of 32 bits")
        return number

    def _string(self) -> str:
        """Adjacent strings are one."""
        parts = []
        while (token := self._tokens[self._at]).startswith(_QUOTES):
            if not self._tokens[self._at + 1]:
                self._fail("the text ends within or after this string")
            try:
                parts.append(_ESCAPE.sub(_unescape, token[1:-1]))
            except ValueError:
                self._fail("this string has an invalid escape")
            self._at += 1
        if not parts:
            self._expected("a string")
        return "".join(parts)

    def _until(self, end: str) -> Iterator[None]:
        """Yield before each item of a block whose opening bracket has been read."""
        self._depth += 1
        if self._depth > _NESTING_MAX:
            self._fail(f"it is nested deeper than {_NESTING_MAX} levels")
        while not self._take(end):
            yield
        self._depth -= 1

    def _statements(self, options: list[Option] | None) -> Iterator[None]:
        """Yield before each statement in braces that is not an option. Without ``options``, that word is a type."""
        self._require("{")
        for _ in self._until("}"):
            if options is not None and self._take("option"):
                options.append(self._option())
                self._require(";")
            elif not self._take(";"):
                yield

    def imports(self) -> list[str]:
        names = []
        for index, token in enumerate(self._tokens):
            if token == "import":
                self._at = index + 1
                self._choice(*_IMPORT_KINDS)
                if self._tokens[self._at].startswith(_QUOTES):
                    try:
                        names.append(self._string())
                    except ValueError:
                        break
        return names

    def file(self) -> syntax.File:
        file = self._file
        if keyword := self._choice("syntax", "edition"):
            self._require("=")
            value = self._string()
            if not (value in ("proto2", "proto3") if keyword == "syntax" else value.isdecimal()):
                self._fail(f"the {keyword} {value[:40]!r} is not known")
            file.syntax, file.edition = (value, "") if keyword == "syntax" else ("", value)
            self._require(";")
        while self._tokens[self._at]:
            if self._take("service"):
                file.services.append(self._service())
            elif not self._declaration(file):
                if not file.package and self._take("package"):
                    file.package = self._dotted().lstrip(".")
                elif self._take("import"):
                    file.imports.append(syntax.Import(self._choice(*_IMPORT_KINDS), self._string()))
                elif self._take("option"):
                    file.options.append(self._option())
                elif self._tokens[self._at] != ";":
                    self._expected('a statement such as "message"')
                self._require(";")
        return file

    def _declaration(self, scope: syntax.Scope) -> bool:
        """Read a message, an enum or an ``extend``, if one comes next."""
        visibility = ""
        if (
            self._file.edition
            and self._tokens[self._at + 1] in ("message", "enum")
            and self._tokens[self._at + 2] != "="
        ):
            visibility = self._choice("export", "local")
        match self._choice("message", "enum") or self._keyword("extend"):
            case "message":
                scope.messages.append(self._message(Message(self._identifier(), visibility=visibility), scope))
            case "enum":
                scope.enums.append(self._enum(syntax.Enum(self._identifier(), visibility=visibility)))
            case "extend":
                scope.extends.append(self._block(Block(self._dotted()), scope, is_oneof=False))
            case _:
                return False
        return True

    def _message(self, message: Message, scope: syntax.Scope) -> Message:
        scope.message_order.append(message.name)
        for _ in self._statements(message.options):
            if self._take("oneof"):
                message.oneofs.append(self._block(Block(self._identifier()), message, is_oneof=True))
            elif self._take("reserved"):
                message.reserved.append(self._reserved(syntax.FIELD_NUMBER_MAX))
            elif self._take("extensions"):
                ranges = [self._range(syntax.FIELD_NUMBER_MAX)]
                while self._take(","):
                    ranges.append(self._range(syntax.FIELD_NUMBER_MAX))
                message.extensions.append(syntax.Extensions(ranges, self._bracketed()))
                self._require(";")
            elif not self._declaration(message):
                message.fields.append(self._field(message, is_plain=True))
        return message

    def _block(self, block: Block, scope: syntax.Scope, *, is_oneof: bool) -> Block:
        for _ in self._statements(block.options if is_oneof else None):
            block.fields.append(self._field(scope, is_in_oneof=is_oneof))
        return block

    def _field(self, scope: syntax.Scope, *, is_plain: bool = False, is_in_oneof: bool = False) -> Field:
        file, label, key_type = self._file, "", ""
        if is_plain and self._tokens[self._at + 1] == "<" and self._take("map"):
            self._require("<")
            key_type = self._identifier()
            self._require(",")
        elif not is_in_oneof:
            is_proto2 = file.syntax != "proto3" and not file.edition
            label = self._keyword("optional", "repeated", "required" if is_proto2 else "repeated")
            if is_proto2 and not label:
                self._expected('"optional", "repeated" or "required"')
        kind = self._dotted()
        if key_type:
            self._require(">")
        name = self._identifier()
        self._require("=")
        field = Field(label, kind, name, self._integer(), self._bracketed(), key_type)
        if kind == "group" and self._tokens[self._at] == "{":
            field.group = self._message(Message(name), scope)
            return field
        if key_type:
            scope.message_order.append(syntax.entry_name(name))
        self._require(";")
        return field

    def _enum(self, enum: syntax.Enum) -> syntax.Enum:
        for _ in self._statements(enum.options):
            if self._keyword("reserved"):
                enum.reserved.append(self._reserved(syntax.ENUM_NUMBER_MAX))
                continue
            name = self._identifier()
            self._require("=")
            enum.constants.append(syntax.Constant(name, self._integer(), self._bracketed()))
            self._require(";")
        return enum

    def _reserved(self, highest: int) -> list[Range | str]:
        items: list[Range | str] = []
        while not items or self._take(","):
            token = self._tokens[self._at]
            if token.startswith(_QUOTES):
                items.append(self._string())
            else:
                items.append(self._identifier() if token.isidentifier() else self._range(highest))
        self._require(";")
        return items

    def _range(self, highest: int) -> Range:
        first = self._integer()
        if not self._keyword("to"):
            return Range(first)
        return Range(first, highest if self._take("max") else self._integer())

    def _service(self) -> syntax.Service:
        service = syntax.Service(self._identifier(), [], [])
        for _ in self._statements(service.options):
            self._require("rpc")
            name, (streams_in, request) = self._identifier(), self._argument()
            self._require("returns")
            streams_out, response = self._argument()
            service.methods.append(method := syntax.Method(name, request, response, (streams_in, streams_out), []))
            for _ in () if self._take(";") else self._statements(method.options):
                self._expected("an option")
        return service

    def _argument(self) -> tuple[bool, str]:
        self._require("(")
        argument = bool(self._keyword("stream")), self._dotted()
        self._require(")")
        return argument

    def _bracketed(self) -> list[Option]:
        options: list[Option] = []
        if self._take("["):
            is_first = True
            while is_first or self._take(","):
                is_first = False
                if self._skips_custom_options and self._tokens[self._at] == "(":
                    self._skip_option()
                else:
                    options.append(self._option())
            self._require("]")
        return options

    def _skip_option(self) -> None:
        tokens, at, depth = self._tokens, self._at, 0
        while (token := tokens[at]) and (depth or token not in (",", "]")):
            depth += _DEPTH_CHANGES.get(token, 0)
            at += 1
        self._at = at

    def _option(self) -> Option:
        path: list[str] = []
        while not path or not self._take("="):
            if self._take("("):
                path.append(f"({self._dotted()})")
                self._require(")")
            elif not (path and self._take(".")):
                path += filter(None, self._match(_WORD, "'='" if path else "the name of an option").split("."))
            if len(path) > _NESTING_MAX:
                self._expected("'='")
        return Option(tuple(path), self._value())

    def _value(self) -> syntax.Value:
        """A value, without the comments around it."""
        self._skip_comments()
        value = self._bare_value()
        self._skip_comments()
        return value

    def _bare_value(self) -> syntax.Value:
        if self._tokens[self._at].startswith(_QUOTES):
            return self._string()
        match self._choice("{", "<", "["):
            case "":
                return self._word()
            case "[":
                items = []
                self._skip_comments()
                for _ in self._until("]"):
                    items.append(self._value())
                    self._take(",")
                return items
            case bracket:
                return self._members("}" if bracket == "{" else ">")

    def _members(self, end: str) -> dict[str, syntax.Value]:
        """A message in text format. The values of a repeated key become a list."""
        members: dict[str, syntax.Value] = {}
        self._skip_comments()
        for _ in self._until(end):
            key = self._key()
            self._skip_comments()
            if not self._take(":") and self._tokens[self._at] not in ("{", "<", "["):
                self._expected("':'")
            value = self._value()
            if key in members:
                earlier = members[key]
                items = members[key] = earlier if isinstance(earlier, list) else [earlier]
                items += value if isinstance(value, list) else [value]
            else:
                members[key] = value
            self._choice(",", ";")
            self._skip_comments()
        return members

    def _key(self) -> str:
        if not self._take("["):
            return str(self._word())
        parts: list[str] = []
        while not parts or not self._take("]"):
            parts.append(self._match(_KEY_PART, "']'" if parts else "a name"))
        if "//" in (name := "".join(parts)) or "/*" in name:
            self._fail("this name would be printed as a comment")
        return f"[{name}]"


def _unescape(match: re.Match[str]) -> str:
    octal, hexadecimal, unicode, other = match.groups()
    if other:
        return _CONTROL.get(other, other)
    if unicode:
        units = f"\\{unicode}".encode().decode("unicode_escape").encode("utf-16", "surrogatepass")
        # protoc makes three bytes of a surrogate that is not part of a pair.
        return units.decode("utf-16", "surrogatepass").encode(errors="surrogatepass").decode(errors="surrogateescape")
    return bytes([int(octal, 8) & 0xFF if octal else int(hexadecimal, 16)]).decode("ascii", "surrogateescape")
