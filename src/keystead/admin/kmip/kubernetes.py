"""``keystead kmip add-to-kubernetes``: the objects that give an existing Helm installation a KMIP service.

This runs on a trusted machine, not in a pod: a pod that created the service's key could read every KMIP object.
"""

import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from keystead.admin.common import kubernetes
from keystead.admin.domain import files
from keystead.admin.iam.principals import read_text
from keystead.errors import ForbiddenError, FormatError, NotFoundError, OperatorError
from keystead.host import service_names
from keystead.host.config import pods, production, schema, toml_io
from keystead.host.config.host_settings import TlsServerSettings
from keystead.host.directory_stamp import hide_from_git
from keystead.host.output_file import require_unused_path
from keystead.host.system import HostClock
from keystead.output.result import Remark, Result
from keystead.primitives import presence
from keystead.primitives.certificates import read_subject_names
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness
from keystead.primitives.server_certificates import create_server_certificate

_SERVICE: Final = service_names.KMIP_SERVICE
_HOST: Final = pods.format_host_name(_SERVICE)
_FRONT_END_SECRET_NAME: Final = pods.format_host_name(service_names.FRONT_END_SERVICE)
_OBJECTS_FILE: Final = "keystead.json"
_PERMISSION_BY_OPERATOR: Final = {_SERVICE: "kmip", _HOST: "link"}
"""The service and the link service in its pods, with the names that ``keystead init --kmip`` gives them."""
_INPUT_ADVICE: Final = (
    f"pass the output of: kubectl get configmap/{kubernetes.SETTINGS_CONFIG_MAP_NAME} "
    f"secret/{_FRONT_END_SECRET_NAME} --output json"
)
_MAX_LIST_BYTES: Final = 128 * 1024 * 1024
"""The list can have the objects of a whole cluster."""


class _Metadata(msgspec.Struct, frozen=True):
    name: str
    namespace: str


class _ConfigMap(msgspec.Struct, frozen=True, tag_field="kind", tag="ConfigMap"):
    metadata: _Metadata
    data: dict[str, str]


class _Secret(msgspec.Struct, frozen=True, tag_field="kind", tag="Secret"):
    metadata: _Metadata
    data: dict[str, bytes]


class _ObjectList(msgspec.Struct, frozen=True):
    items: list[_ConfigMap | _Secret]


def add_to_kubernetes(source: Path, output: Path, tls_names: Sequence[str]) -> Result:
    """Write the new objects and public keys to ``output``, and return the next commands; raises OperatorError."""
    settings, front_end_secret = _read_objects(source)
    if f"{_SERVICE}.toml" in settings.data:  # new objects would replace the certificate that clients have pinned
        return Result(
            report={"objects": None, "public_keys": {}, "next_commands": []},
            changed=False,
            headlines=[
                Remark("this installation already has the objects of a KMIP service, and keeps its certificate")
            ],
            remarks=[Remark(f"if the service does not run, set kmip.enabled=true, and {pods.ADMISSION_ADVICE}")],
        )
    namespace = settings.metadata.namespace
    keys = {name: OperatorKey.generate(SystemRandomness(), f"keystead {name}") for name in _PERMISSION_BY_OPERATOR}
    names = tuple(dict.fromkeys((*tls_names, f"{_HOST}.{namespace}.svc", _HOST)))
    items = _build_objects(settings.data, front_end_secret.data, keys, names)
    for item in items:
        item["metadata"]["namespace"] = namespace

    output.mkdir(mode=0o700, parents=True, exist_ok=True)
    objects_file = output / _OBJECTS_FILE
    key_files = {name: output / f"{name}.pub" for name in keys}
    if not presence.exists(objects_file):
        for path in key_files.values():
            require_unused_path(path, "choose a new directory with --output")
        content = msgspec.json.encode({"apiVersion": "v1", "kind": "List", "items": items})
        hide_from_git(output, _OBJECTS_FILE)
        files.write_secret(objects_file, msgspec.json.format(content))
    public_keys = _read_public_keys(objects_file, items)
    missing = [name for name, path in key_files.items() if not presence.exists(path)]
    for name in missing:
        files.write_output(key_files[name], public_keys[name])

    commands = _list_next_commands(namespace, objects_file, key_files)
    paths = {name: str(path) for name, path in key_files.items()}
    verdict = f"{'written' if missing else 'already written'}: {objects_file}"
    return Result(
        report={"objects": str(objects_file), "public_keys": paths, "next_commands": commands},
        changed=bool(missing),
        headlines=[Remark(f"{verdict}; next, with your operator key, release and chart:")],
        lines=commands,
    )


def _read_public_keys(path: Path, expected: list[dict[str, Any]]) -> dict[str, bytes]:
    """Return the operators' keys from written objects; raises ForbiddenError unless the same command wrote those."""
    with suppress(msgspec.DecodeError, FormatError, KeyError):
        found, wanted = (
            {item.metadata.name: item for item in msgspec.json.decode(text, type=_ObjectList).items}
            for text in (read_text(path, _MAX_LIST_BYTES), msgspec.json.encode({"items": expected}))
        )
        secrets, new_secrets = (
            {name: item.data for name, item in objects.items() if isinstance(item, _Secret)}
            for objects in (found, wanted)
        )
        names, new_names = (read_subject_names(data[f"{_HOST}-tls"]["tls.crt"]) for data in (secrets, new_secrets))
        if (
            names == new_names
            and found[kubernetes.SETTINGS_CONFIG_MAP_NAME] == wanted[kubernetes.SETTINGS_CONFIG_MAP_NAME]
        ):
            file = f"{service_names.OPERATOR_KEY_FILE}.pub"
            return {_SERVICE: secrets[_HOST][file], _HOST: secrets[f"{_HOST}-link"][file]}
    raise ForbiddenError(f"{path} already exists, with other objects", "choose a new directory with --output")


def _read_objects(source: Path) -> tuple[_ConfigMap, _Secret]:
    try:
        items = msgspec.json.decode(read_text(source, _MAX_LIST_BYTES), type=_ObjectList).items
    except msgspec.DecodeError:
        raise ForbiddenError(f"{source} is not a JSON list of ConfigMaps and Secrets", _INPUT_ADVICE) from None
    by_name = {item.metadata.name: item for item in items}
    settings = by_name.get(kubernetes.SETTINGS_CONFIG_MAP_NAME)
    secret = by_name.get(_FRONT_END_SECRET_NAME)
    if not isinstance(settings, _ConfigMap) or not isinstance(secret, _Secret):
        raise NotFoundError(f"{source} lacks the installation's configuration or the front end's Secret", _INPUT_ADVICE)
    return settings, secret


def _build_objects(
    texts: Mapping[str, str],
    front_end_files: Mapping[str, bytes],
    keys: Mapping[str, OperatorKey],
    tls_names: Sequence[str],
) -> list[dict[str, Any]]:
    key_file = service_names.OPERATOR_KEY_FILE
    secrets = {
        name: {key_file: key.dump(), f"{key_file}.pub": _format_public_key(name, key)} for name, key in keys.items()
    }
    if production.PASSWORD_FILE in front_end_files:
        secrets[_SERVICE][production.PASSWORD_FILE] = front_end_files[production.PASSWORD_FILE]
    return kubernetes.build_objects_of_added_service(
        _SERVICE,
        {**texts, **_build_configuration_files(texts)},
        secrets[_SERVICE],
        secrets[_HOST],
        create_server_certificate(tls_names, HostClock().now()),
    )


def _build_configuration_files(texts: Mapping[str, str]) -> dict[str, str]:
    """Return the files for the service and its link service, with the front end's database and limits."""
    front_end = _decode(texts, f"{service_names.FRONT_END_SERVICE}.toml", schema.CryptographyConfiguration)
    modules = _decode(texts, service_names.MODULE_LIST_FILE, service_names.SecurityModuleNames).names
    region = front_end.regions[0]
    settings = production.ProductionSettings(
        domain=region.domain,
        region=region.region,
        modules=dict.fromkeys(modules, False),
        database=region.repository.replace(
            f"={production.STATE_DIRECTORY / service_names.FRONT_END_SERVICE}/",
            f"={production.STATE_DIRECTORY / _SERVICE}/",
        ),
        most_keys=front_end.most_keys,
        kmip=TlsServerSettings(port=schema.KMIP_PORT),
    )
    # An installation that began with version 0.2 has no second authentication service.
    has_standby = f"{pods.STANDBY_AUTHENTICATION_SERVICE}.toml" in texts
    authentication = pods.AUTHENTICATION_SERVICES if has_standby else pods.AUTHENTICATION_SERVICES[:1]
    configurations = pods.build_configurations(settings, authentication)
    link = f"{_SERVICE}{pods.LINK_SERVICE_NAME_SUFFIX}"
    return {
        f"{_SERVICE}.toml": toml_io.dump(replace(configurations[_SERVICE], request_quotas=front_end.request_quotas)),
        f"{link}.toml": toml_io.dump(configurations[link]),
    }


def _decode[Configuration: msgspec.Struct](
    texts: Mapping[str, str], name: str, schema_type: type[Configuration]
) -> Configuration:
    if name not in texts:
        raise OperatorError(f"the ConfigMap {kubernetes.SETTINGS_CONFIG_MAP_NAME} has no {name}", _INPUT_ADVICE)
    return toml_io.decode(texts[name].encode(), Path(name), schema_type)


def _format_public_key(name: str, key: OperatorKey) -> bytes:
    return f"{key.public_key.to_line(f'keystead {name}')}\n".encode()


def _list_next_commands(namespace: str, objects_file: Path, key_files: Mapping[str, Path]) -> list[str]:
    option = f"--namespace {shlex.quote(namespace)}"
    request = (
        f"kubectl {option} exec --stdin keystead-coordinator-0 --container coordinator -- "
        "keystead domain request --sign-with /dev/stdin --yes add-operator"  # the keys were made here
    )
    return [
        f"kubectl {option} apply --server-side --filename {shlex.quote(str(objects_file))}",
        f"shred --remove {shlex.quote(str(objects_file))}",
        *(
            f'{request} {name} "$(cat {shlex.quote(str(key_files[name]))})" --permission {permission} < operator_key'
            for name, permission in _PERMISSION_BY_OPERATOR.items()
        ),
        f"helm upgrade keystead deploy/helm/keystead {option} --reuse-values --wait --set kmip.enabled=true",
    ]
