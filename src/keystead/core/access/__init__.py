"""Predicts who can use a key, with the policy evaluator of the security modules. No service decides by this code."""
