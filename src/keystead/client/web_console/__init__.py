"""``keystead console``: a local web page whose requests are signed with the user's AWS profile.

The console does not trust other web pages, other users of the computer, or the service's responses
(``spec/console.md``).
"""
