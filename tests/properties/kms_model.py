"""Values from botocore's service model of AWS KMS: valid ones, and ones that violate a single constraint."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from botocore.model import ListShape, MapShape, OperationModel, ServiceModel, Shape, StringShape, StructureShape
from botocore.serialize import create_serializer
from hypothesis import strategies as st

from tools.generate_shapes import load_kms_model

SERVICE = ServiceModel(load_kms_model(), "kms")
OPERATIONS: Mapping[str, OperationModel] = {name: SERVICE.operation_model(name) for name in SERVICE.operation_names}

Value = Any
"""A value in boto3's types: a dictionary, list, string, bytes, number, boolean or datetime."""

PATTERNS: Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    # For each shape: strings of a valid length that match its pattern, and strings that do not.
    "AccountIdType": (("123456789012", "000000000000"), ("12345678901x", "12345678901\n", "\uff1122222222222")),
    "AliasNameType": (("alias/a", "a:b_c-d/9"), ("alias/é", "alias/a\n", "alias a", "alias.a")),
    "BackingKeyIdResponseType": (("0", "ab12" * 16), ("", "AB12", "ab12\n")),
    "BackingKeyIdType": (("ab12" * 16,), ("AB12" * 16, "g" + "a" * 63, "a" * 63 + "\n")),
    "CloudHsmClusterIdType": (
        ("cluster-234567abcde", "cluster-abcdefghijk2"),
        ("cluster-0123456789a", "xcluster-234567abcd"),
    ),
    "GrantConstraintSourceArnType": (
        ("arn:aws:s3::123456789012:x", "arn:aws-cn:sns:cn-north-1:123456789012:topic é"),
        ("arn:aws:s3:::bucket/123456789", "arn:aws:s3::123456789012:a\nb", "arn:aws:s3::123456789012:a\u2028b"),
    ),
    "GrantNameType": (("grant-1", "a:b/c_d"), ("grant 1", "grant\n", "ß")),
    "KeyMaterialDescriptionType": (("second half", "a:b/c_d.e-f\tg\nh"), ("", "é", "a,b", "a\u00a0b")),
    "MarkerType": (("marker", "ÿ ~"), ("a\tb", "Ā", "a\n")),
    "PolicyNameType": (("default", "a_9"), ("a-b", "é", "default\n")),
    "PolicyType": (('{"Version": "2012-10-17"}', "\t\n\r ÿ"), ("\x00", "Ā", "a\x0bb")),
    "PrincipalIdType": (("arn:aws:iam::123456789012:user/a.b@c", "kms+=,"), ("a b", "é", "a\n", "a*")),
    "RegionType": (("us-east-1", "us-gov-west-12"), ("us-1", "us-east-a", "US-EAST-1", "us-east-1\n", "a-b-c-d-1")),
    "ServicePrincipalType": (
        ("logs.amazonaws.com", "s3.eu-west-1.amazonaws.com"),
        ("amazonaws.com", "a..b.c", "a.b.c\n"),
    ),
    "XksKeyIdType": (("key-1_a.b",), ("key 1", "k/1", "key\n")),
    "XksProxyAuthenticationAccessKeyIdType": (
        ("ABCDEFGHIJ2345672345",),
        ("abcdefghij2345672345", "ABCDEFGHIJ2345672340"),
    ),
    "XksProxyAuthenticationRawSecretAccessKeyType": (("aB3/+=" * 8,), ("aB3/+-" * 8, "a" * 43 + "\n")),
    "XksProxyUriEndpointType": (
        ("https://xks.example.com",),
        ("http://xks.example.com", "https://xks.example.com/", "https://x_s.example"),
    ),
    "XksProxyUriPathType": (
        ("/kms/xks/v1", "/a/b_c-d/kms/xks/v12"),
        ("/kms/xks/v123", "/kms/xks/v1/", "kms/xks/v1", "/kms/xks/v1\n"),
    ),
    "XksProxyVpcEndpointServiceNameType": (
        ("com.amazonaws.vpce.us-east-1.vpce-svc-0abc", "eu.amazonaws.vpce.eusc-de-east-1.vpce-svc-0abc"),
        ("org.amazonaws.vpce.us-east-1.vpce-svc-0abc", "com.amazonaws.vpce.us-east-1.vpce-svc-0ABC"),
    ),
}

TEXT = st.characters(exclude_categories=["Cs"])
MAX_EXAMPLE_LENGTH = 40


@dataclass(frozen=True, slots=True)
class BrokenConstraint:
    """A constraint of a request that can be violated alone: its path, a violating value, and the error's clause."""

    path: tuple[str, ...]
    value: Value
    clause: str


ABSENT = object()
"""The value of a member that is left out."""

FIRST_ELEMENT_PATH_STEP = "1.member"
"""The step of a path from a list to its first element."""

Draw = Callable[[st.SearchStrategy[Value]], Value]


def valid_values(shape: Shape) -> st.SearchStrategy[Value]:
    """Values of a shape that meet all constraints, in boto3's types."""
    minimum, maximum = shape.metadata.get("min", 0), shape.metadata.get("max", MAX_EXAMPLE_LENGTH)
    match shape:
        case StructureShape():
            members = {name: valid_values(member) for name, member in shape.members.items()}
            required = {name: members.pop(name) for name in shape.required_members}
            return st.fixed_dictionaries(required, optional=members)
        case ListShape():
            return st.lists(valid_values(shape.member), min_size=minimum, max_size=min(maximum, 3))
        case MapShape():
            return st.dictionaries(valid_values(shape.key), valid_values(shape.value), max_size=3)
        case StringShape():
            return valid_strings(shape)
        case _:
            return {
                "blob": st.binary(min_size=minimum, max_size=min(maximum, MAX_EXAMPLE_LENGTH)),
                "boolean": st.booleans(),
                "integer": st.integers(minimum, maximum),
                "timestamp": st.integers(0, 2**32).map(lambda seconds: datetime.fromtimestamp(seconds, UTC)),
            }[shape.type_name]


def valid_strings(shape: StringShape) -> st.SearchStrategy[str]:
    """Text that meets all constraints of a shape."""
    if shape.enum:
        return st.sampled_from(shape.enum)
    if shape.name in PATTERNS:
        return st.sampled_from(PATTERNS[shape.name][0])
    minimum, maximum = shape.metadata.get("min", 0), shape.metadata.get("max", MAX_EXAMPLE_LENGTH)
    return st.text(TEXT, min_size=minimum, max_size=max(minimum, min(maximum, MAX_EXAMPLE_LENGTH)))


def get_input_shape(name: str) -> StructureShape:
    """The shape of an operation's request."""
    shape = OPERATIONS[name].input_shape
    assert shape is not None
    return shape


def serialize_request(operation: OperationModel, parameters: Mapping[str, Value]) -> bytes:
    """The request body that botocore sends for these parameters, without its own validation."""
    serializer = create_serializer("json", include_validation=False)
    encoded: bytes = serializer.serialize_to_request(dict(parameters), operation)["body"]
    return encoded


def convert_to_lower_camel_case(name: str) -> str:
    """A member's name as the service's messages write it."""
    return name[0].lower() + name[1:]


def list_broken_constraints(shape: Shape, path: tuple[str, ...] = ()) -> Iterator[BrokenConstraint]:
    """Yield every constraint in a structure or a list of structures, with a value that violates only that."""
    if isinstance(shape, ListShape):
        yield from list_broken_constraints(shape.member, (*path, FIRST_ELEMENT_PATH_STEP))
    if not isinstance(shape, StructureShape):
        return
    for name, member in shape.members.items():
        here = (*path, name)
        member_path = ".".join(map(convert_to_lower_camel_case, here))
        if name in shape.required_members:
            yield BrokenConstraint(
                here, ABSENT, f"Value null at '{member_path}' failed to satisfy constraint: Member must not be null"
            )
        for value, demand in list_violations(member):
            yield BrokenConstraint(
                here,
                value,
                f"Value {quote_value(member, value)}at '{member_path}' failed to satisfy constraint: {demand}",
            )
        if isinstance(member, ListShape):
            demands = ", ".join(list_clauses(member.member))
            for value, _ in list_violations(member.member):
                whole = f"Value '[{value}]' at '{member_path}' failed to satisfy constraint"
                yield BrokenConstraint(here, [value], f"{whole}: Member must satisfy constraint: [{demands}]")
        yield from list_broken_constraints(member, here)


def quote_value(shape: Shape, value: Value) -> str:
    """How an error message quotes a value; blobs and sensitive values are left out."""
    if shape.type_name == "blob" or shape.metadata.get("sensitive"):
        return ""
    return f"'[{', '.join(map(str, value))}]' " if isinstance(value, list) else f"'{value}' "


def list_clauses(shape: Shape) -> list[str]:
    """The clauses with which the service describes the constraints of a shape."""
    if isinstance(shape, StringShape) and shape.enum:
        return [f"Member must satisfy enum value set: [{', '.join(sorted(shape.enum))}]"]
    noun = "value" if shape.type_name == "integer" else "length"
    words = {
        "max": f"Member must have {noun} less than or equal to",
        "min": f"Member must have {noun} greater than or equal to",
        "pattern": "Member must satisfy regular expression pattern:",
    }
    return [f"{text} {shape.metadata[key]}" for key, text in words.items() if key in shape.metadata]


def list_violations(shape: Shape) -> Iterator[tuple[Value, str]]:
    """Yield values that violate exactly one constraint of a shape, each with its clause."""
    if isinstance(shape, StringShape) and shape.enum:
        yield "NOT_A_VALUE", list_clauses(shape)[0]
    elif shape.name in PATTERNS:
        yield from ((value, list_clauses(shape)[-1]) for value in PATTERNS[shape.name][1])
    elif not isinstance(shape, StructureShape):
        bounds = [shape.metadata.get("max"), shape.metadata.get("min")]
        beyond = [None if bound is None else bound + step for bound, step in zip(bounds, (1, -1), strict=True)]
        for size, demand in zip((each for each in beyond if each is not None), list_clauses(shape), strict=True):
            if shape.type_name == "integer":
                yield size, demand
            elif size >= 0:
                yield VALUE_FACTORIES[shape.type_name](size), demand


VALUE_FACTORIES: Mapping[str, Callable[[int], Value]] = {
    "string": lambda size: "x" * size,
    "blob": lambda size: b"x" * size,
    "list": lambda size: ["SELF"] * size,  # the lists that have bounds are of enumerated values or of free text
}


def apply_violation(valid: Value, shape: Shape, breakage: BrokenConstraint, draw: Draw, depth: int = 0) -> Value:
    """The valid value with one constraint violated; missing parents are drawn."""
    if depth == len(breakage.path):
        return breakage.value
    step = breakage.path[depth]
    if isinstance(shape, ListShape):
        first = valid[0] if valid else draw(valid_values(shape.member))
        return [apply_violation(first, shape.member, breakage, draw, depth + 1)]
    assert isinstance(shape, StructureShape)
    member = shape.members[step]
    inner = valid[step] if step in valid else draw(valid_values(member))
    result = {**valid, step: apply_violation(inner, member, breakage, draw, depth + 1)}
    return {name: value for name, value in result.items() if value is not ABSENT}
