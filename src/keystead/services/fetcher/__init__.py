"""The fetcher: downloads the public keys of identity providers over HTTPS, for the authentication service.

The authentication service has every secret access key and no network access; the fetcher has network access and no
secrets. It contacts only the hosts that its operator lists. An attacker who controls it can assume every role that
trusts an issuer whose keys it fetches (``docs/threat-model.md``).
"""
