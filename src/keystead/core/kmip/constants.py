"""The tags and enumerations of KMIP that Keystead uses (section 9.1.3)."""

from enum import IntEnum


class Tag(IntEnum):
    """The name of a field."""

    ATTRIBUTE = 0x420008
    ATTRIBUTE_INDEX = 0x420009
    ATTRIBUTE_NAME = 0x42000A
    ATTRIBUTE_VALUE = 0x42000B
    BATCH_COUNT = 0x42000D
    BATCH_ERROR_CONTINUATION_OPTION = 0x42000E
    BATCH_ITEM = 0x42000F
    BLOCK_CIPHER_MODE = 0x420011
    COMMON_TEMPLATE_ATTRIBUTE = 0x42001F
    COMPROMISE_OCCURRENCE_DATE = 0x420021
    CRITICALITY_INDICATOR = 0x420026
    CRYPTOGRAPHIC_ALGORITHM = 0x420028
    CRYPTOGRAPHIC_LENGTH = 0x42002A
    CRYPTOGRAPHIC_PARAMETERS = 0x42002B
    DIGEST_VALUE = 0x420035
    HASHING_ALGORITHM = 0x420038
    IV_COUNTER_NONCE = 0x42003D
    KEY_BLOCK = 0x420040
    KEY_FORMAT_TYPE = 0x420042
    KEY_MATERIAL = 0x420043
    KEY_VALUE = 0x420045
    LINK_TYPE = 0x42004B
    LINKED_OBJECT_IDENTIFIER = 0x42004C
    MAXIMUM_ITEMS = 0x42004F
    MAXIMUM_RESPONSE_SIZE = 0x420050
    MESSAGE_EXTENSION = 0x420051
    NAME_TYPE = 0x420054
    NAME_VALUE = 0x420055
    OBJECT_TYPE = 0x420057
    OPERATION = 0x42005C
    PADDING_METHOD = 0x42005F
    PRIVATE_KEY = 0x420064
    PRIVATE_KEY_TEMPLATE_ATTRIBUTE = 0x420065
    PRIVATE_KEY_UNIQUE_IDENTIFIER = 0x420066
    PROTOCOL_VERSION = 0x420069
    PROTOCOL_VERSION_MAJOR = 0x42006A
    PROTOCOL_VERSION_MINOR = 0x42006B
    PUBLIC_KEY = 0x42006D
    PUBLIC_KEY_TEMPLATE_ATTRIBUTE = 0x42006E
    PUBLIC_KEY_UNIQUE_IDENTIFIER = 0x42006F
    QUERY_FUNCTION = 0x420074
    REQUEST_HEADER = 0x420077
    REQUEST_MESSAGE = 0x420078
    REQUEST_PAYLOAD = 0x420079
    RESPONSE_HEADER = 0x42007A
    RESPONSE_MESSAGE = 0x42007B
    RESPONSE_PAYLOAD = 0x42007C
    RESULT_MESSAGE = 0x42007D
    RESULT_REASON = 0x42007E
    RESULT_STATUS = 0x42007F
    REVOCATION_MESSAGE = 0x420080
    REVOCATION_REASON = 0x420081
    REVOCATION_REASON_CODE = 0x420082
    SECRET_DATA = 0x420085
    SECRET_DATA_TYPE = 0x420086
    SERVER_INFORMATION = 0x420088
    STORAGE_STATUS_MASK = 0x42008E
    SYMMETRIC_KEY = 0x42008F
    TEMPLATE_ATTRIBUTE = 0x420091
    TIME_STAMP = 0x420092
    UNIQUE_BATCH_ITEM_ID = 0x420093
    UNIQUE_IDENTIFIER = 0x420094
    VENDOR_IDENTIFICATION = 0x42009D
    DATA = 0x4200C2
    RANDOM_IV = 0x4200C5
    IV_LENGTH = 0x4200CD
    TAG_LENGTH = 0x4200CE
    OFFSET_ITEMS = 0x4200D4
    RNG_ALGORITHM = 0x4200DA
    KEY_WRAP_TYPE = 0x4200F8
    AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA = 0x4200FE
    AUTHENTICATED_ENCRYPTION_TAG = 0x4200FF


class Operation(IntEnum):
    """The operations that Keystead supports."""

    CREATE = 1
    CREATE_KEY_PAIR = 2
    REGISTER = 3
    LOCATE = 8
    GET = 10
    GET_ATTRIBUTES = 11
    GET_ATTRIBUTE_LIST = 12
    ADD_ATTRIBUTE = 13
    MODIFY_ATTRIBUTE = 14
    DELETE_ATTRIBUTE = 15
    ACTIVATE = 18
    REVOKE = 19
    DESTROY = 20
    QUERY = 24
    DISCOVER_VERSIONS = 30
    ENCRYPT = 31
    DECRYPT = 32


class Reason(IntEnum):
    """Why an operation failed."""

    ITEM_NOT_FOUND = 1
    RESPONSE_TOO_LARGE = 2
    AUTHENTICATION_NOT_SUCCESSFUL = 3
    INVALID_MESSAGE = 4
    OPERATION_NOT_SUPPORTED = 5
    MISSING_DATA = 6
    INVALID_FIELD = 7
    FEATURE_NOT_SUPPORTED = 8
    CRYPTOGRAPHIC_FAILURE = 10
    ILLEGAL_OPERATION = 11
    PERMISSION_DENIED = 12
    KEY_FORMAT_TYPE_NOT_SUPPORTED = 16
    SENSITIVE = 22
    NOT_EXTRACTABLE = 23
    GENERAL_FAILURE = 256


class ObjectType(IntEnum):
    """The kinds of objects that Keystead stores."""

    SYMMETRIC_KEY = 2
    PUBLIC_KEY = 3
    PRIVATE_KEY = 4
    SECRET_DATA = 7


class State(IntEnum):
    """The states of an object, in the order in which it passes through them."""

    PRE_ACTIVE = 1
    ACTIVE = 2
    DEACTIVATED = 3
    COMPROMISED = 4


class KeyFormat(IntEnum):
    """The encodings of key material."""

    RAW = 1
    OPAQUE = 2
    PKCS_1 = 3
    PKCS_8 = 4
    X_509 = 5


class Algorithm(IntEnum):
    """The algorithms of keys."""

    AES = 3
    RSA = 4


class CipherMode(IntEnum):
    """The block cipher modes of Encrypt and Decrypt."""

    CBC = 1
    ECB = 2
    GCM = 9


class Padding(IntEnum):
    """The padding methods of Encrypt and Decrypt."""

    NONE = 1
    PKCS5 = 3


class CryptographicUsageMask(IntEnum):
    """The bits of the Cryptographic Usage Mask that Keystead enforces."""

    ENCRYPT = 4
    DECRYPT = 8


class LinkType(IntEnum):
    """The links between the halves of a key pair."""

    PUBLIC_KEY = 0x102
    PRIVATE_KEY = 0x103


class QueryFunction(IntEnum):
    """The questions of Query to which Keystead has an answer."""

    OPERATIONS = 1
    OBJECTS = 2
    SERVER_INFORMATION = 3


class BatchOption(IntEnum):
    """The handling of a batch's remaining items after one fails."""

    CONTINUE = 1
    STOP = 2
    UNDO = 3
