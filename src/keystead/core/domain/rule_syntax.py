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

from keystead.core.domain.quorum import OperatorThreshold, Rule, RuleThreshold
from keystead.core.domain.state import DomainState, Operator
from keystead.errors import FormatError
from keystead.identifiers import OperatorId

_TOKEN_PATTERN: Final = re.compile(r"\s*([(),;]|[^\s(),;]+)")
_MIN_ID_PREFIX_DIGITS: Final = 8
_MAX_NESTING_DEPTH: Final = 16
_VALID_THRESHOLD_STRINGS: Final = tuple(map(str, range(1, 65)))


def format_rule(rule: Rule, state: DomainState) -> str:
    """Return the rule as text that ``parse_rule`` accepts."""
    if isinstance(rule, OperatorThreshold):
        return (
            f"{rule.count} of "
            f"({', '.join(sorted(format_operator_name(operator, state) for operator in rule.operators))})"
        )
    parts = [format_rule(part, state) for part in rule.rules]
    if rule.count == len(parts) > 1:
        return " and ".join(
            f"({text})" if isinstance(part, RuleThreshold) and part.count == len(part.rules) > 1 else text
            for part, text in zip(rule.rules, parts, strict=True)
        )
    return f"{rule.count} of ({'; '.join(parts)})"


def format_operator_name(operator: bytes, state: DomainState) -> str:
    """Return the operator's name, or the first digits of its id if the name is missing or not unique."""
    listed = state.find_operator(OperatorId(operator))
    if listed is not None and sum(other.name == listed.name for other in state.operators) == 1:
        return listed.name
    length = _MIN_ID_PREFIX_DIGITS
    while sum(other.id.hex().startswith(operator.hex()[:length]) for other in state.operators) > 1:
        length += 1
    return operator.hex()[:length]


def find_operator(name: str, operators: Iterable[Operator]) -> Operator:
    """Return the only operator with this name or id prefix; raises FormatError if there is none, or more than one."""
    listed = tuple(operators)
    found = [operator for operator in listed if operator.name == name]
    if not found and len(name) >= _MIN_ID_PREFIX_DIGITS:
        found = [operator for operator in listed if operator.id.hex().startswith(name)]
    if len(found) != 1:
        raise FormatError(f"{name!r} matches {'several operators' if found else 'none of the operators'} in the domain")
    return found[0]


def parse_rule(text: str, state: DomainState) -> Rule:
    """Parse a rule; raises FormatError.

    This does not check that the operators can satisfy the rule; ``quorum.check_rules`` does.
    """
    reader = _RuleParser(text, lambda name: find_operator(name, state.operators).id)
    rule = reader.parse_rule()
    reader.expect_end()
    return rule


class _RuleParser:
    """A recursive-descent parser for the grammar above."""

    def __init__(self, text: str, operator: Callable[[str], OperatorId]) -> None:
        self._tokens = _TOKEN_PATTERN.findall(text)
        self._resolve_operator = operator
        self._position = 0
        self._depth = 0

    def parse_rule(self) -> Rule:
        """Parse a quorum rule: one or more terms such as ``2 of (ada, ben, cy)``, joined by "and"."""
        self._depth += 1
        if self._depth > _MAX_NESTING_DEPTH:
            raise FormatError("the rule is nested too deeply")
        groups = [self._parse_group()]
        while self._peek() == "and":
            self._expect("and")
            groups.append(self._parse_group())
        self._depth -= 1
        return groups[0] if len(groups) == 1 else RuleThreshold(len(groups), tuple(groups))

    def expect_end(self) -> None:
        """Raise FormatError if any text follows the rule."""
        if self._peek():
            raise FormatError(f"unexpected {self._peek()!r} after the end of the rule")

    def _parse_group(self) -> Rule:
        if self._peek() == "(":
            self._expect("(")
            rule = self.parse_rule()
            self._expect(")")
            return rule
        count = self._parse_signature_threshold()
        self._expect("of")
        self._expect("(")
        rule = self._parse_rules(count) if self._peek() == "(" or self._is_group() else self._parse_operators(count)
        self._expect(")")
        return rule

    def _is_group(self) -> bool:
        """Whether the next token starts a group of operators rather than a single operator's name."""
        return self._tokens[self._position + 1 : self._position + 3] == ["of", "("]

    def _parse_rules(self, count: int) -> Rule:
        rules = [self.parse_rule()]
        while self._peek() == ";":
            self._expect(";")
            rules.append(self.parse_rule())
        return RuleThreshold(count, tuple(rules))

    def _parse_operators(self, count: int) -> Rule:
        operators = [self._resolve_operator(self._next_token())]
        while self._peek() == ",":
            self._expect(",")
            operators.append(self._resolve_operator(self._next_token()))
        if len(set(operators)) != len(operators):
            raise FormatError("a group in the quorum rule names an operator twice")
        return OperatorThreshold(count, tuple(sorted(operators)))

    def _parse_signature_threshold(self) -> int:
        word = self._next_token()
        if word not in _VALID_THRESHOLD_STRINGS:
            raise FormatError(
                f"{word!r} is not a number from 1 to 64: specify how many must sign, as in '2 of (ada, ben, cy)'"
            )
        return int(word)

    def _next_token(self) -> str:
        word = self._peek()
        self._position += 1
        return word

    def _expect(self, expected: str) -> None:
        if self._peek() != expected:
            raise FormatError(f"{expected!r} is missing before {self._peek() or 'the end'!r}")
        self._position += 1

    def _peek(self) -> str:
        return self._tokens[self._position] if self._position < len(self._tokens) else ""
