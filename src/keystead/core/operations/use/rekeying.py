"""ReKey: re-encrypts a ciphertext under another key, creating it if its name is unused (``spec/rekeying.md``)."""

from msgspec.structs import replace

from keystead.core.keys.attachments import read_tags
from keystead.core.keys.metadata import OWN_HSMS, KeyMetadata
from keystead.core.keys.record import POLICY, TAGS, OpenedKey
from keystead.core.operations import conditions
from keystead.core.operations.context import OperationContext, OperationResult, changed_key
from keystead.core.operations.lifecycle.designation import create_with_alias
from keystead.core.operations.lifecycle.last_usage import with_last_use
from keystead.core.operations.lookup import EachKey, Keys, Wanted
from keystead.core.operations.operation import Operation, is_hidden, perform_unrecorded
from keystead.core.operations.references import AliasNamed, any_reference, of_name
from keystead.core.operations.required_permissions import RequiredPermission, RequiredPermissions
from keystead.core.operations.use.encryption import DecryptionSource, want_source
from keystead.core.protocols.aws_json import extension, shapes
from keystead.core.protocols.aws_json.model import Shape
from keystead.identifiers import AccountId, Region, is_alias_name


class CiphertextRelease(Shape, frozen=True, kw_only=True):
    """An internal request, the first step of ReKey, for permission to move a ciphertext away from its key."""

    key_id: str | None
    ciphertext_blob: bytes
    encryption_context: shapes.EncryptionContextType | None
    new_key: str = ""
    """ARN of the new key; empty if it does not exist yet."""
    is_protected_alike: bool = True


def want_for_release(request: CiphertextRelease, account: AccountId, region: Region) -> Keys:
    """Return the lookup for the ciphertext's key."""
    return Keys((_want_old(request, request.key_id, account, region),))


def permissions_of_release(request: CiphertextRelease) -> RequiredPermissions:
    """Return the permissions that the caller needs on the old key."""
    always = RequiredPermission("keystead:ReKey", 0)
    return (always,) if request.is_protected_alike else (always, RequiredPermission("keystead:ReKeyToOtherKey", 0))


def conditions_of_release(inputs: conditions.ConditionInputs[CiphertextRelease]) -> conditions.ConditionKeys:
    """Return the condition keys of the encryption context, and ``keystead:NewKey`` if the new key exists."""
    request = inputs.request
    values = conditions.of_encryption_context(request.encryption_context)
    return values | {"keystead:newkey": request.new_key} if request.new_key else values


def want_keys(request: extension.ReKeyRequest, account: AccountId, region: Region) -> EachKey:
    """Return the lookup for the ciphertext's key, and for the new key if it exists."""
    old = _want_old(request, request.old_key_id, account, region)
    named = dict.fromkeys((old.reference, any_reference(of_name(request.new_key_id), account, region)))
    return EachKey(tuple([Wanted(reference, "all") for reference in named]))  # both may name the same key


def rekey(
    release: Operation,
    reencrypt: Operation,
    create: Operation,
    check_alias: Operation,
    context: OperationContext,
    request: extension.ReKeyRequest,
    keys: tuple[OpenedKey, ...],
) -> OperationResult:
    """Re-encrypt a ciphertext under the new key.

    The first four arguments are the table rows of this operation's steps, each with its own permissions.
    """
    wanted = want_keys(request, context.account, context.region).wanted
    old, new = (next((key for key in keys if want.reference.names(key)), None) for want in (wanted[0], wanted[-1]))
    if old is not None and new is not None and is_hidden(reencrypt, context, _reencryption(request), (old, new), 1):
        new = None  # otherwise the permissions and conditions on the old key would reveal it
    leaving = CiphertextRelease(
        key_id=request.old_key_id,
        ciphertext_blob=request.ciphertext_blob,
        encryption_context=request.encryption_context,
        new_key="" if new is None else new.metadata.arn,
        is_protected_alike=old is None or _is_protected_alike(old.metadata, None if new is None else new.metadata),
    )
    if old is None:
        raise release.not_found_error(leaving, context.claims, 0, wanted[0].reference)
    # First, so that a caller who may not re-key learns nothing of the new key.
    perform_unrecorded(release, context, leaving, (old,))
    change, alias = None, wanted[-1].reference
    if new is None:
        accounts = {old.metadata.account, context.account}
        if not (isinstance(alias, AliasNamed) and is_alias_name(alias.alias) and accounts == {alias.account}):
            raise reencrypt.not_found_error(_reencryption(request), context.claims, 1, alias)
        tags = [shapes.Tag(tag_key=tag.key, tag_value=tag.value) for tag in read_tags(old.attachment(TAGS))]
        change = create_with_alias(
            create,
            check_alias,
            context,
            _creation(old.metadata, tags),
            alias.alias,
            inherited={POLICY: old.attachment(POLICY)},
            successor_of=old.metadata,
        )
        new = changed_key(context, change)
    done = perform_unrecorded(reencrypt, context, _reencryption(request), (old, new))
    answer = extension.ReKeyResponse(
        ciphertext_blob=getattr(done.answer, "ciphertext_blob", b""),
        old_key_id=old.metadata.arn,
        new_key_id=new.metadata.arn,
    )
    return OperationResult(answer, change, old_versions=done.old_versions)


def rekey_one(
    operation: Operation, context: OperationContext, request: extension.ReKeyRequest, keys: tuple[OpenedKey, ...]
) -> OperationResult:
    """Perform a single ReKey through its table row ``operation``, and record the use of the keys."""
    return with_last_use(operation.name, context, keys, perform_unrecorded(operation, context, request, keys))


def _creation(old: KeyMetadata, tags: list[shapes.Tag] | None = None) -> shapes.CreateKeyRequest:
    """Return the CreateKey request for a successor key. The successor of a key in the domain's HSMs is there too."""
    plain = shapes.CreateKeyRequest(tags=tags or None)
    return replace(plain, origin=old.origin, custom_key_store_id=OWN_HSMS) if old.is_in_hsms else plain


def _is_protected_alike(old: KeyMetadata, new: KeyMetadata | None) -> bool:
    """Whether only principals who can decrypt with the old key can decrypt with the new one.

    Policy statements about one specific ARN are not considered. ``new`` is None for a successor that has yet to be
    created.

    It is not enough that both keys are protected in the same way right now: an attacker could prepare such a key, and
    keep access to it through an alias or a grant. So the new key must be one that ReKey created from the old key.
    """
    if new is not None and old.arn == new.arn:
        return True
    if old.aliases:  # policies can test aliases, and no other key can have the same ones
        return False
    if new is None:
        return conditions.of_new_attributes(_creation(old)) == conditions.of_attributes(old)
    is_successor = (new.account, new.rekeyed_from) == (old.account, old.key_id) and not new.grants
    return is_successor and _protection(new) == _protection(old)


def _protection(key: KeyMetadata) -> tuple[object, ...]:
    """Return the key's policy, the attributes that policies can test, and its key store."""
    return key.policy, key.tags, conditions.of_attributes(key), _key_store(key)


def _key_store(key: KeyMetadata) -> str | None:
    return None if key.store is None else key.store.store


def _want_old(
    request: CiphertextRelease | extension.ReKeyRequest, key_id: str | None, account: AccountId, region: Region
) -> Wanted:
    source = DecryptionSource(
        request.ciphertext_blob, request.encryption_context, _named(key_id), None, ignored=False, key_member="oldKeyId"
    )
    return want_source(source, account, region)


def _named(key_id: str | None) -> str | None:
    return key_id and of_name(key_id)


def _reencryption(request: extension.ReKeyRequest) -> shapes.ReEncryptRequest:
    return shapes.ReEncryptRequest(
        ciphertext_blob=request.ciphertext_blob,
        source_encryption_context=request.encryption_context,
        source_key_id=_named(request.old_key_id),
        destination_key_id=of_name(request.new_key_id),
        destination_encryption_context=request.encryption_context,
    )
