"""The form in which every topic tells ``keystead status`` what needs attention."""

from enum import StrEnum

import msgspec


class Severity(StrEnum):
    """How urgent a finding is, in descending order. All but a note fail ``keystead status --check``."""

    PROBLEM = "problem"
    WARNING = "warning"
    MISSING = "missing"
    NOTE = "note"


class Finding(msgspec.Struct, frozen=True):
    """A condition that needs attention. Programs match its code, so a released code never changes."""

    code: str
    severity: Severity
    what: str
    next_step: str
    """A command to run, or something to check."""
    separator: str = ""
    """Only for a released line of ``warnings`` or ``failed_checks`` that has unusual punctuation."""
    subject: str = ""
    """The host, service or failure code that it is about, if its cause depends on that (``admin.status.causes``)."""

    @property
    def is_among_warnings(self) -> bool:
        """Whether the JSON output lists it in ``warnings``."""
        return self.severity in {Severity.WARNING, Severity.NOTE}

    def format_line(self) -> str:
        """Return the condition and its next step as one line."""
        usual_separator = ": " if self.is_among_warnings else "; next: "
        return f"{self.what}{self.separator or usual_separator}{self.next_step}"
