"""``keystead host add`` and ``keystead host remove``, which run on an operator's computer.

They keep no state: each run asks the hosts what is left to do, so repeating a command resumes it.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from keystead.admin.domain import host_removal, rotation_rights
from keystead.admin.domain.approval import Approval, SignaturesMissingError
from keystead.admin.provision.admission import sealed_settings, steps
from keystead.admin.provision.admission.host_keys import HostKeys
from keystead.admin.provision.admission.remote_domain import RemoteDomain
from keystead.admin.provision.admission.remote_host import RemoteHost
from keystead.core.domain.fingerprints import FingerprintCheck, list_fingerprints_to_compare
from keystead.core.domain.state import DomainState, Permission
from keystead.errors import ForbiddenError, FormatError, NotFoundError, UsageError
from keystead.host.advice import format_remote_command
from keystead.host.terminal import ExitStatus, print_message
from keystead.output.result import Remark, Result


def change_hosts(via: RemoteHost, approval: Approval, change: Callable[[RemoteDomain], Result]) -> Result:
    """Add or remove hosts, and share the right to rotate domain keys; raises OperatorError."""
    approval.check_files()
    with TemporaryDirectory() as scratch:
        domain = RemoteDomain(via, approval, Path(scratch))
        print_message(f"{domain.via_keys.name} belongs to the domain {domain.documents.domain.hex()}")
        version, request, result = domain.documents.state.version, None, Result()
        try:
            result = change(domain)
            _share_rotation_rights(domain)
        except SignaturesMissingError as missing:
            request = str(missing.request)
            result = replace(result, remarks=[*result.remarks, missing.describe_next_steps()])
    names = _list_host_names(domain.documents.state)
    return replace(
        result,
        report={"hosts": names, "request": request},
        changed=result.changed or domain.documents.state.version != version,
        lines=[*result.lines, *([] if request else [f"the installation has these hosts: {', '.join(names)}"])],
        status=ExitStatus.DONE if request is None else ExitStatus.WAITING,
    )


def add_hosts(domain: RemoteDomain, hosts: Sequence[RemoteHost], join_options: Sequence[str]) -> Result:
    """Set up, admit and start hosts. Those that are members already only receive the settings."""
    found, version = [(host, host.find_keys()) for host in hosts], domain.documents.state.version
    check_applicants(domain.documents.state, domain.via_keys, found)
    for host, keys in found:
        if keys is not None:  # it may have rebooted since an earlier run
            host.call(steps.StartModules())
    domain.wait_for_members()
    settings = sealed_settings.describe_settings(domain.via.call(steps.FingerprintSettings(), str))
    _approve_keys(domain, domain.via_keys, settings)
    # A host that cannot be set up stops the command before any host is admitted.
    for host, keys in found:
        if keys is None:
            _join(domain.via, host, join_options)
    changes = [_admit(domain, host, settings.fingerprint) for host in hosts]
    names = [host.fetch_keys().name for host in hosts]
    # They start together, because a database with two servers stops if either is lost.
    changes += [host.call(steps.Start(), bool) for host in hosts]
    for host, name in zip(hosts, names, strict=True):
        print_message(f"waiting until {name} serves clients")
        host.call(steps.WaitUntilServing(name))
    for host in hosts:
        print_message(f"waiting for the first backup of {host.destination}, if it takes any")
        changes.append(host.call(steps.BackUp(), bool))
    changed = any(changes) or domain.documents.state.version != version
    verdict = "added, with the installation's settings" if changed else "already added, with the same settings"
    return Result(changed=changed, lines=[f"{verdict}: {', '.join(names)}"])


def check_applicants(state: DomainState, via: HostKeys, found: Sequence[tuple[RemoteHost, HostKeys | None]]) -> None:
    """Raise OperatorError unless each host is new, has applied to this domain, or is a member of it."""
    names = [via.name]
    for host, keys in found:
        name = host.name if keys is None else keys.name
        if keys is not None and (keys.domain != via.domain or keys.link.id in state.removed_operators):
            raise ForbiddenError(
                f"{host.destination} belongs to another installation, or was removed from this one",
                "use a new host, or follow docs/how-to/systemd.md#replace-the-data-of-a-host",
            )
        if name in names:
            raise UsageError(
                f"two hosts are named {name}", f"name each host once, or write {host.destination},name=NAME"
            )
        names.append(name)
        if keys is not None and state.find_operator(keys.link.id) is not None:
            continue
        if keys is not None and keys.application is None:
            raise ForbiddenError(f"{host.destination} is a restored copy of this installation", "use a new host")
        if any(operator.name == name for operator in state.operators):
            raise ForbiddenError(
                f"the domain already has another host or operator named {name}",
                f"remove that host first, or write {host.destination},name=NAME",
            )


def _join(via: RemoteHost, host: RemoteHost, options: Sequence[str]) -> None:
    print_message(f"setting up {host.name} at {host.address}")
    via.call(steps.Connect(host.address, is_listening=False))  # a database server cannot change its address
    invitation = via.call(steps.Invite(), bytes)
    words = ("join", "/dev/stdin", "--name", host.name, "--address", host.address, *options)
    host.ssh.run(host.destination, *words, stdin=invitation, only_warnings=True)
    host.call(steps.StartModules())


def _admit(domain: RemoteDomain, host: RemoteHost, settings_fingerprint: str) -> bool:
    """Admit a host, give it the settings, and return whether those have changed it."""
    keys = host.fetch_keys()
    if domain.documents.state.find_operator(keys.link.id) is None:
        if (keys.name, keys.address) != (host.name, host.address):
            print_message(f"warning: {host.destination} was set up as {keys.name} at {keys.address}, and stays so")
        host.call(steps.Connect(domain.via_keys.address))
        domain.via.call(steps.Connect(keys.address))
    request = host.call(steps.RequestSettings(), bytes)
    compared = sealed_settings.describe_request(request)
    _approve_keys(domain, keys, compared)
    sealed = domain.via.call(steps.SendSettings(request, compared.fingerprint), bytes)
    changed: bool = host.call(steps.ReceiveSettings(sealed, settings_fingerprint), bool)
    _approve_keys(domain, host.fetch_keys())  # of the services that came with the settings
    return changed


def _approve_keys(domain: RemoteDomain, keys: HostKeys, *others: FingerprintCheck) -> None:
    changes = keys.list_missing_changes(domain.documents.state)
    checks = [check for change in changes for check in list_fingerprints_to_compare(change)]
    domain.approval.compare(keys.name, [*checks, *others])
    for change in changes:
        domain.install(change)


def remove_hosts(
    domain: RemoteDomain, names: Sequence[str], also: Sequence[str], *, lost: bool, loses_keys: bool
) -> Result:
    """Remove hosts from the domain, unless an earlier run did."""
    documents = domain.documents
    if domain.via_keys.name in names:
        raise UsageError(f"{domain.via_keys.name} cannot remove itself", "name a host that stays with --via")
    removed = host_removal.list_removed_hosts(documents)
    leaving = [name for name in names if name not in removed]
    history = host_removal.read_host_history(documents)
    if not leaving:
        host_removal.require_services_removed(documents.state, history, also)
        return Result(lines=[f"already removed: {', '.join(names)}"])
    try:
        change = host_removal.build_change_to_remove_hosts(
            documents.state, history, leaving, also, lost=lost, loses_keys=loses_keys
        )
    except FormatError as error:
        raise NotFoundError(str(error), f"check the names with {format_remote_command('domain', 'show')}") from None
    if not lost:
        domain.wait_for_members()
    domain.confirm(change, "Remove these hosts?")
    if change.lost:
        domain.unblock_removal(change.members)
    else:
        _hand_over_database(domain, leaving)
    domain.install(change)
    step = Remark(
        f"next: take {', '.join(leaving)} out of the load balancer, and revoke their access to backups and archives",
        ["if someone else may have a disk, see docs/how-to/join-hosts.md#remove-a-host"],
    )
    return Result(lines=[f"removed {', '.join(leaving)}"], remarks=[step])


def _hand_over_database(domain: RemoteDomain, leaving: Sequence[str]) -> None:
    is_done = domain.via.call(steps.HandOverDatabase(tuple(leaving)), bool | None)
    if is_done is None:
        return
    # A host that has to leave must not be able to stay by keeping the primary.
    failure = "warning: no other host has taken over the database, so it may pause until a failover"
    print_message("another host has taken over as the primary of the database" if is_done else failure)
    domain.wait_for_members()  # the coordinators choose their leader again


def _share_rotation_rights(domain: RemoteDomain) -> None:
    changes = rotation_rights.list_missing_changes(domain.documents)
    if changes:
        print_message("letting the coordinator of every host rotate domain keys")
    for change in changes:
        domain.install(change)


def _list_host_names(state: DomainState) -> list[str]:
    return sorted({link.name for link in state.get_operators_with_permission(Permission.LINK).values()})
