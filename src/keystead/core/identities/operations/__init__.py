"""The STS and IAM operations, as pure functions of the identity store. ``table`` lists all of them."""
