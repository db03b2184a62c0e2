"""``keystead init``: sets up the first production host of a domain."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
from msgspec.structs import replace

from keystead.admin.common import clone_checks
from keystead.admin.domain import files, signing
from keystead.admin.domain.documents import DomainDocumentLocation, read_domain
from keystead.admin.provision.setup import chosen_settings, inherit, lost_hosts, production_host, root_key, take_over
from keystead.admin.provision.setup.certificate_choice import announce_new_certificates
from keystead.admin.provision.setup.deployment_targets import DEPLOYMENT_TARGETS
from keystead.admin.provision.setup.existing_services import keep_existing_services
from keystead.admin.provision.setup.host_options import HostOptions, ProvisionedHost
from keystead.admin.provision.up import announce_new_previews
from keystead.backup.full.recovery_keys import read_recovery_key
from keystead.backup.settings.value import InstallationSettings, read_settings_file
from keystead.bootstrap.runtime.service_config import load_operator_identity
from keystead.bootstrap.supervisor.first_start import run_first_start
from keystead.bootstrap.supervisor.main import initialize_data_directory
from keystead.errors import ForbiddenError, OperatorError, UsageError
from keystead.host import data_directory, endpoint, safe_paths, service_names, syncing, system
from keystead.host.advice import format_command
from keystead.host.config.production import INSTALL_STAGING_DIRECTORY
from keystead.host.config.service_table import TLS_KEY_FILE
from keystead.host.cores import MIN_MODULES_IN_NEW_DOMAIN
from keystead.host.restore_marker import require_no_unfinished_restore
from keystead.host.small_files import read_small_file
from keystead.output.printing import print_result
from keystead.output.result import Remark, Result
from keystead.primitives import presence
from keystead.primitives.openssh import OperatorKey
from keystead.primitives.randomness import SystemRandomness


class InitReport(msgspec.Struct, frozen=True):
    """The JSON output of ``keystead init``."""

    domain: str
    region: str
    account_id: str
    endpoint: str
    configuration: str
    data: str
    operator_key: str
    operator_keys: list[str]
    """The key files of all operators, if the domain is created with several people who approve its changes."""
    access_key_id: str | None
    credentials: str | None
    """The file with the root user's new access key; None for restored production data, which keeps its keys."""
    next: list[str]
    """Commands that the operator runs next to start Keystead."""


def initialize_host(options: HostOptions, operator_keys: Sequence[Path], credentials: Path | None) -> Result:
    """Create the files of a host, and name the next steps. A host that is already set up is left unchanged.

    ``operator_keys`` has one key file for each person who may approve changes to the domain.
    """
    # Absolute, since the first start changes the working directory.
    keys = [key.absolute() for key in operator_keys]
    credentials = None if credentials is None else credentials.absolute()
    requested = replace(options, operator_keys=tuple(keys) or options.operator_keys)
    options = chosen_settings.complete_options(requested, MIN_MODULES_IN_NEW_DOMAIN)
    operators = _index_key_files_by_operator(keys, options)
    directory_for_secrets = keys[0].parent if keys else Path.cwd()
    for path in (*keys, *options.recovery_keys, *([] if credentials is None else [credentials])):
        state = options.state_directory
        if path.is_relative_to(state) or path.resolve().is_relative_to(state.resolve()):
            raise UsageError(
                f"{path} would be inside the services' state directory", "choose a file outside of that directory"
            )

    has_pods = DEPLOYMENT_TARGETS[options.layout].has_pods
    _check_kind_of_host(options, keys)
    identities = [] if has_pods else list(map(read_recovery_key, options.recovery_keys))
    options = take_over.ask_first(options)

    with production_host.lock_host(options, starts_later=not options.start) as incoming:
        if (complete := production_host.find_complete_installation(incoming, options)) is not None:
            result = _describe_complete_host(complete, requested)
        else:
            host = _install_host(incoming, options, operators)
            if keys:
                _move_operator_key(incoming.path, keys[0])
            root_user = endpoint.read_credentials(incoming.path)
            if root_user is not None:
                credentials = credentials or root_key.choose_file(directory_for_secrets, root_user)
                _ensure_secret(credentials, root_key.format_credentials_file(root_user))
            production_host.remove_staging_directory(incoming)
            result = _describe_new_host(_build_report(host, keys, root_user, credentials), requested)
        production_host.warn_about_unencrypted_disks(options)
    try:
        started = take_over.start_and_take_over(options, identities)
    except OperatorError:
        print_result(result)  # a repetition would not say where the new keys are
        raise
    return replace(
        result,
        changed=result.changed or started.changed,
        remarks=[*result.remarks, *started.headlines, *started.remarks],
        status=started.status,
    )


def _check_kind_of_host(options: HostOptions, keys: Sequence[Path]) -> None:
    """Raise OperatorError if the options are those for a restored host, and the data is not."""
    is_for_restore = options.takes_over or (options.recovery_keys and not DEPLOYMENT_TARGETS[options.layout].has_pods)
    if keys and not is_for_restore:
        return
    incoming = options.state_directory / INSTALL_STAGING_DIRECTORY
    is_new = not any(presence.exists(path / data_directory.INSTALLATION_FILE) for path in (incoming, incoming.parent))
    if is_new and is_for_restore:
        require_no_unfinished_restore(incoming)
        raise UsageError(
            f"--recovery-key and --take-over are for a restored host, but {incoming} has no data",
            "restore into that directory first. For a new installation, omit both options",
        )
    has_key = presence.exists(incoming / service_names.locate_operator_key(service_names.FIRST_HUMAN_OPERATOR_NAME))
    if not keys and (is_new or has_key):
        raise UsageError("the operator's key needs a file", "name one with --operator-key")


def _install_host(
    incoming: data_directory.DataDirectory, options: HostOptions, operators: Mapping[str, Path]
) -> ProvisionedHost:
    """Install the staged data, or else that of a new domain."""
    production_host.check_certificates_readable(options)
    installation = incoming.read_installation()
    production_host.check_certificate_periods(options, is_restored=installation is not None)
    if installation is None:
        require_no_unfinished_restore(incoming.path)
        require_no_unfinished_restore(options.state_directory)
        production_host.check_database(options)
        production_host.prepare_staging_directory(incoming, options)
        _create_domain(incoming, options, operators)
        root_key.mark_as_new(incoming.path)
        return production_host.install_host(incoming, options)
    clone_checks.require_movable(incoming.path)
    if len(operators) > 1:
        _check_operators_are_in_domain(operators, installation.domain, incoming.path, options.state_directory)
    if root_key.is_from_trial(incoming.path):
        with production_host.reach_staged_database(incoming, options) as database:
            root_key.replace_trial_keys(incoming.path, database)
    if DEPLOYMENT_TARGETS[options.layout].has_pods:
        return production_host.install_host(incoming, options)
    return _install_existing_data(incoming, options, read_settings_file(incoming.path) or InstallationSettings())


def _install_existing_data(
    incoming: data_directory.DataDirectory, options: HostOptions, settings: InstallationSettings
) -> ProvisionedHost:
    if settings.services:
        completed = inherit.inherit_options(options, settings.without_services(*take_over.list_held_services(options)))
    else:
        _require_former_name(incoming.path, options)
        completed = keep_existing_services(incoming.path, options)
    inherit.prepare_restored_host(options.root, incoming.path, settings)
    host = production_host.install_host(incoming, completed)
    if settings.services:
        inherit.complete_restored_host(options, settings)
    if settings.certificates is not None:  # only now has the operator's certificate replaced the generated one
        announce_new_certificates(options.root, settings.certificates.trust.everything)
    take_over.hold_back(inherit.drop_overridden(settings, options), options)
    if settings.services or settings.backups:
        lost_hosts.advise_removal(options.state_directory)
    return host


def _require_former_name(incoming: Path, options: HostOptions) -> None:
    """Raise UsageError if the operator relies on settings that the backup lacks, so that no client could connect."""
    had_tls = presence.exists(incoming / service_names.FRONT_END_SERVICE / TLS_KEY_FILE)
    if had_tls and options.given.isdisjoint({"--operator-key", "--host", "--tls-name", "--tls-cert"}):
        raise UsageError(
            "this backup has no settings, like those of version 0.5",
            "add the options of the former host, such as --host 0.0.0.0 --tls-name NAME",
        )


def _index_key_files_by_operator(keys: Sequence[Path], options: HostOptions) -> dict[str, Path]:
    """Map operator names to their key files. If there are several files, the file names become the operator names."""
    if keys and options.quorum is not None and options.quorum > len(keys):
        raise UsageError(
            f"a quorum of {options.quorum} needs at least that many operators", "repeat --operator-key for each person"
        )
    if len(keys) == 1:
        return {service_names.FIRST_HUMAN_OPERATOR_NAME: keys[0]}
    keys_by_name = {key.name: key for key in keys}
    for name in keys_by_name:
        if name == options.name or not production_host.is_valid_host_or_operator_name(name):
            raise UsageError(f"{name!r} is not a valid operator name", "name the key file after its owner, such as ada")
    if len(keys_by_name) < len(keys):
        raise UsageError("two operators have the same name", "name each key file after its owner")
    return keys_by_name


def _check_operators_are_in_domain(names: Iterable[str], domain: str, incoming: Path, state: Path) -> None:
    """Raise UsageError if one of the ``names`` is not an operator of the existing domain.

    ``keystead init`` cannot add operators to a domain that already exists.
    """
    # An interrupted run may already have moved some or all of the documents, so look in both directories.
    documents = [
        entry for parent in (state, incoming) for entry in presence.glob(parent / data_directory.DOMAIN_DIRECTORY, "*")
    ]
    with TemporaryDirectory() as directory:
        for document in filter(presence.is_file, documents):
            (Path(directory) / document.name).write_bytes(safe_paths.read_regular_file(document))
        source = DomainDocumentLocation(data=state, directory=Path(directory), domain=domain)
        listed = {entry.name for entry in read_domain(source).state.operators}
    if unknown := [name for name in names if name not in listed]:
        raise UsageError(
            f"the existing domain has no operator {', '.join(unknown)}",
            "specify the keys of existing operators with --operator-key; see docs/how-to/operators-and-quorums.md",
        )


def _create_domain(incoming: data_directory.DataDirectory, options: HostOptions, operators: Mapping[str, Path]) -> None:
    """Create a new domain in the staging directory ``incoming``. Its files are installed on the host later."""
    plan = production_host.build_first_start_plan(incoming, options, operators)
    incoming.check_regions(plan.regions)
    announce_new_previews(incoming, plan)
    for name, key in operators.items():
        _ensure_operator_key(key, name)
    initialize_data_directory(plan, run_first_start)


def _build_report(
    host: ProvisionedHost,
    operator_keys: Sequence[Path],
    root_user: endpoint.RootCredentials | None,
    credentials: Path | None,
) -> InitReport:
    return InitReport(
        domain=host.installation.domain,
        region=host.installation.region,
        account_id=host.installation.account_id,
        endpoint=host.endpoint,
        configuration=str(host.configuration),
        data=str(host.state),
        operator_key=str(operator_keys[0]) if operator_keys else "",
        operator_keys=list(map(str, operator_keys)),
        access_key_id=None if root_user is None else root_user.access_key_id,
        credentials=None if root_user is None else str(credentials),
        next=host.next_commands,
    )


def _ensure_operator_key(path: Path, name: str) -> None:
    """Create an operator's key if it is missing; raises OperatorError if an existing one is unusable."""
    if presence.exists(path):
        load_operator_identity(str(path))
        syncing.sync_with_parent(path)  # the new domain will depend on it
    else:
        key = OperatorKey.generate(SystemRandomness(), f"keystead {name}")
        files.write_secret(path, key.dump())
        files.write_new_file(files.append_suffix(path, ".pub"), f"{key.openssh_public_key}\n".encode())


def _move_operator_key(incoming: Path, target: Path) -> None:
    """Move the operator's key out of a data directory that ``keystead up`` created."""
    source = incoming / service_names.locate_operator_key(service_names.FIRST_HUMAN_OPERATOR_NAME)
    key = source.read_bytes() if presence.exists(source) else b""
    if not any(key):  # an interrupted run has already copied and overwritten it
        return
    if presence.exists(target) and read_small_file(target) != key:
        raise ForbiddenError(
            f"{target} already exists and contains a different operator key",
            "specify another path with --operator-key",
        )
    _ensure_secret(target, key)
    system.HostDisk(source.parent).remove(source.name)


def _ensure_secret(path: Path, content: bytes) -> None:
    """Make sure that a secret is on the disk; raises OperatorError if the file has another content."""
    if presence.exists(path) and read_small_file(path) == content:
        syncing.sync_with_parent(path)  # neither cp nor an interrupted run has done that
    else:
        files.write_secret(path, content)


def _describe_new_host(report: InitReport, options: HostOptions) -> Result:
    obsolete = [key for key in report.operator_keys if signing.is_key_obsolete(Path(key), Path(report.data))]
    keys = [key for key in report.operator_keys if presence.exists(Path(key)) and key not in obsolete]
    lines = [
        "this host is set up" if options.start else "this host is ready to start",
        f"  endpoint        {report.endpoint}",
        f"  region          {report.region}",
        f"  account         {report.account_id}",
        f"  domain          {report.domain}",
        f"  configuration   {report.configuration}",
        f"  data            {report.data}",
        f"  operator's key  {', '.join(keys) or 'where you keep it'}",
        *(f"  obsolete key    {key}, which no current operator has" for key in obsolete),
        f"  access key      {f'in {report.credentials}' if report.credentials else 'as before'}",
    ]
    notes = []
    if len(keys) == 1:
        notes.append("the operator's key governs the domain: move it to a safe place on another host")
    elif keys:
        notes.append("these keys govern the domain: give each to its owner, and keep none of them on this host")
    if DEPLOYMENT_TARGETS[options.layout].has_pods:
        notes.append("apply the objects with a new --namespace, and install the chart: see docs/how-to/kubernetes.md")
    elif keys:
        notes.append(
            f"{format_command('status')} shows how to test a copy and delete the key here, and what else the host lacks"
        )
    notes += [f"next: {line}" for line in report.next]
    unapplied = chosen_settings.list_unapplied_options(options, is_new=True)
    return Result(report=report, changed=True, lines=lines, remarks=[*unapplied.values(), *map(Remark, notes)])


def _describe_complete_host(installation: data_directory.Installation, options: HostOptions) -> Result:
    state, unapplied = options.state_directory, chosen_settings.list_unapplied_options(options, is_new=False)
    adding = f"for another access key of the root user: {format_command('principal', 'key', 'root', data=state)}"
    verdict = Remark(f"{state} is complete already; no key and no setting was changed", [adding])
    return Result(
        report={"domain": installation.domain, "data": str(state), "unapplied_options": list(unapplied)},
        changed=False,
        headlines=[] if options.takes_over else [verdict],
        remarks=list(unapplied.values()),
    )
