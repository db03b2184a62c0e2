"""`keystead status` and `keystead health`: collect the state of a host and recommend next steps."""
