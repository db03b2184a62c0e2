"""The AWS query protocol of STS and IAM: form-encoded requests and XML responses (``spec/aws-query.md``).

``sts_shapes`` and ``iam_shapes`` are generated from the service models. The rest of the package uses them.
"""
