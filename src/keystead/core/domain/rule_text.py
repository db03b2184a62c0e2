"""Reads and writes quorum rules as text, such as ``2 of (ada, ben, cy) and 1 of (dee, eve)``.

    rule      = group *("and" group)
    group     = count "of" "(" operators ")" / count "of" "(" rules ")" / "(" rule ")"
    operators = operator *("," operator)
    rules     = rule *(";" rule)
    operator  = an operator's name, or the first digits of its id if the name is not unique

Rules that are joined by "and" must all be satisfied.
"""

import re
from collections.abc import Callable, Iterable
from typing import Final

from keystead.core.domain.quorum import KOfOperators, KOfRules, Rule
from keystead.core.domain.state import DomainState, Operator
from keystead.errors import FormatError
from keystead.identifiers import OperatorId

_WORD: Final = re.compile(r"\s*([(),;]|[^\s(),;]+)")
_SHORTEST_ID: Final = 8
_DEEPEST: Final = 16
_COUNTS: Final = tuple(map(str, range(1, 65)))


def format_rule(rule: Rule, state: DomainState) -> str:
    """Return the rule as text that ``parse_rule`` accepts."""
    if isinstance(rule, KOfOperators):
        return f"{rule.count} of ({', '.join(sorted(operator_label(operator, state) for operator in rule.operators))})"
    parts = [format_rule(part, state) for part in rule.rules]
    if rule.count == len(parts) > 1:
        return " and ".join(
            f"({words})" if isinstance(part, KOfRules) and part.count == len(part.rules) > 1 else words
            for part, words in zip(rule.rules, parts, strict=True)
        )
    return f"{rule.count} of ({'; '.join(parts)})"


def operator_label(operator: bytes, state: DomainState) -> str:
    """Return the operator's name, or the first digits of its id if the name is missing or not unique."""
    listed = state.operator(OperatorId(operator))
    if listed is not None and sum(other.name == listed.name for other in state.operators) == 1:
        return listed.name
    length = _SHORTEST_ID
    while sum(other.id.hex().startswith(operator.hex()[:length]) for other in state.operators) > 1:
        length += 1
    return operator.hex()[:length]


def find_operator(name: str, operators: Iterable[Operator]) -> Operator:
    """Return the only operator with this name or id prefix; raises FormatError if there is none, or more than one."""
    listed = tuple(operators)
    found = [operator for operator in listed if operator.name == name]
    if not found and len(name) >= _SHORTEST_ID:
        found = [operator for operator in listed if operator.id.hex().startswith(name)]
    if len(found) != 1:
        raise FormatError(f"{name!r} names {'several operators' if found else 'no operator'} of the domain")
    return found[0]


def parse_rule(words: str, state: DomainState) -> Rule:
    """Parse a rule; raises FormatError.

    This does not check that the operators can satisfy the rule; ``quorum.check_rules`` does.
    """
    reader = _Reader(words, lambda name: find_operator(name, state.operators).id)
    rule = reader.rule()
    reader.end()
    return rule


class _Reader:
    """A recursive-descent parser for the grammar above."""

    def __init__(self, words: str, operator: Callable[[str], OperatorId]) -> None:
        self._words = _WORD.findall(words)
        self._operator = operator
        self._next = 0
        self._depth = 0

    def rule(self) -> Rule:
        """Parse groups joined by "and"."""
        self._depth += 1
        if self._depth > _DEEPEST:
            raise FormatError("the rule is nested too deeply")
        groups = [self._group()]
        while self._peek() == "and":
            self._take("and")
            groups.append(self._group())
        self._depth -= 1
        return groups[0] if len(groups) == 1 else KOfRules(len(groups), tuple(groups))

    def end(self) -> None:
        """Raise FormatError if any text follows the rule."""
        if self._peek():
            raise FormatError(f"the rule ends before {self._peek()!r}")

    def _group(self) -> Rule:
        if self._peek() == "(":
            self._take("(")
            rule = self.rule()
            self._take(")")
            return rule
        count = self._count()
        self._take("of")
        self._take("(")
        rule = self._rules(count) if self._peek() == "(" or self._is_group() else self._operators(count)
        self._take(")")
        return rule

    def _is_group(self) -> bool:
        """Whether a group starts here, and not an operator's name."""
        return self._words[self._next + 1 : self._next + 3] == ["of", "("]

    def _rules(self, count: int) -> Rule:
        rules = [self.rule()]
        while self._peek() == ";":
            self._take(";")
            rules.append(self.rule())
        return KOfRules(count, tuple(rules))

    def _operators(self, count: int) -> Rule:
        operators = [self._operator(self._word())]
        while self._peek() == ",":
            self._take(",")
            operators.append(self._operator(self._word()))
        if len(set(operators)) != len(operators):
            raise FormatError("a group names an operator twice")
        return KOfOperators(count, tuple(sorted(operators)))

    def _count(self) -> int:
        word = self._word()
        if word not in _COUNTS:
            raise FormatError(
                f"{word!r} is not a number from 1 to 64: a group starts with the number of required signatures"
            )
        return int(word)

    def _word(self) -> str:
        word = self._peek()
        self._next += 1
        return word

    def _take(self, expected: str) -> None:
        if self._peek() != expected:
            raise FormatError(f"{expected!r} is missing before {self._peek() or 'the end'!r}")
        self._next += 1

    def _peek(self) -> str:
        return self._words[self._next] if self._next < len(self._words) else ""
