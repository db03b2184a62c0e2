"""Plain values get the same conversion as typer's own, without pydantic."""

import subprocess
import sys

import typer

from tests.unit.interfaces.commands import COMMANDS_BY_PATH


def convert(conversion, parameter, value, context):
    try:
        return conversion.coerce(value, param=parameter, ctx=context)
    except typer.BadParameter as error:
        return str(error)


def test_every_parameter_gets_what_typer_would_give_it(tmp_path):
    for path in (("encrypt",), ("status",), ("access", "grant"), ("key", "import"), ("init",), ("up",)):
        context = typer.Context(command := COMMANDS_BY_PATH[path])
        for parameter in command.params:
            full = type(parameter).get_runtime_param(parameter)
            for text in ("a b", "7", "-", "./x/../y/", str(tmp_path)):
                value = [text, text] if parameter.type_descriptor.is_variadic else text
                direct = convert(parameter.get_runtime_param(), parameter, value, context)
                assert direct == convert(full, parameter, value, context), (path, parameter.name)


def test_a_short_command_does_not_load_pydantic(tmp_path):
    script = (
        "import sys; from keystead.cli.app import run_cli; run_cli(sys.argv[1:]); sys.exit('pydantic' in sys.modules)"
    )
    assert subprocess.run([sys.executable, "-c", script, "inspect", tmp_path / "absent"], check=False).returncode == 0
