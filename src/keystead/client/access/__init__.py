"""The parts of ``keystead access`` that work both on a host and through the IAM API."""
