"""Fields are changed in a configuration file without touching its other lines."""

from pathlib import Path

from msgspec.structs import replace

from keystead.host.config.schema import CryptographyConfiguration, MetricsConfiguration
from keystead.host.config.toml_edits import edit_text
from keystead.host.config.toml_io import decode

REGION = 'region = "r"\ndomain_directory = "d"\ndomain = "ab"\nmodules = []\nrepository = "keys.sqlite"\n'
FRONT_END = f"""# Ask Ada before you change this.
operator_key = "key"
port = 1
authentication = "unix:a"  # of this host

# The only region.
[[regions]]
{REGION}
[request_quotas]
all = 5.0"""


def test_only_the_lines_of_changed_fields_differ() -> None:
    before = decode(FRONT_END.encode(), Path(), CryptographyConfiguration)
    after = replace(
        before,
        port=2,
        most_keys=3,
        regions=[replace(before.regions[0], events="unix:e")],
        request_quotas={"all": 5.0, "CreateKey": 1.0},
        clocks={"host-b": "unix:c"},
    )
    expected = (
        FRONT_END.replace("port = 1", "port = 2")
        .replace("of this host\n", "of this host\nmost_keys = 3\n")
        .replace(REGION, f'{REGION}events = "unix:e"\n')
    )
    assert edit_text(FRONT_END, before, after) == f'{expected}\nCreateKey = 1.0\n\n[clocks]\nhost-b = "unix:c"\n'


def test_a_layout_that_line_edits_would_break_is_left_to_the_caller() -> None:
    text = 'port = 1\nprocesses = { link = "unix:l" }\n'
    before = decode(text.encode(), Path(), MetricsConfiguration)
    assert edit_text(text, before, replace(before, processes={"link": "unix:l", "events": "unix:e"})) is None
