"""Makes a real domain for the vectors of ``spec/genesis.md`` and ``spec/domain-token.md``.

Run ``python -m tools.make_domain_fixture`` again after a format changes. HPKE encapsulations and ML-DSA signatures are
random, so the output is different each time, and the vectors derive from one saved output. It contains only example
secrets.
"""

import json
from pathlib import Path
from typing import Final

from keystead.core.domain import promise
from keystead.core.domain.change_request import AddDomainKey
from keystead.core.domain.quorum import QuorumRules
from tests.simulators.parties import FIXED_NOW_MS, Parties, make_module_identity, make_person, make_quorum_rule

FIXTURE: Final = Path(__file__).parent / "domain_fixture.json"
_MODULES: Final = ("module-1", "module-2")


def build_fixture() -> dict[str, object]:
    """Return a genesis, two tokens that follow it, promises for the first, and the modules' secrets.

    The same operators and modules also have a second domain, so that only the domain distinguishes the tokens.
    """
    ada = make_person("ada")
    parties, others = (Parties([ada], _MODULES, QuorumRules(make_quorum_rule(1, ada)), seed) for seed in (0, 1))
    genesis, origin = parties.genesis, parties.hash
    first = parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ada)
    successor = parties.verify_successor(first)
    promises = {
        name: promise.PROMISE_CODEC.encode(
            promise.sign_promise_to_install_domain_token(
                parties.state.domain,
                origin,
                successor.hash,
                make_module_identity(name).id,
                make_module_identity(name).signing,
            )
        ).hex()
        for name in _MODULES
    }
    parties.advance_to(first)
    keys = {key.hex(): secret.view.hex() for key, secret in parties.keys.items()}
    return {
        "now": FIXED_NOW_MS,
        "genesis": genesis.hex(),
        "token": first.hex(),
        "next_token": parties.approve_and_issue_token(parties.make_change_request(AddDomainKey()), ada).hex(),
        "token_of_another_domain": others.approve_and_issue_token(
            others.make_change_request(AddDomainKey()), ada
        ).hex(),
        "promises": promises,
        "domain_keys": keys,
        "modules": {
            name: {
                "signing": make_module_identity(name).signing.get_secret().view.hex(),
                "sealing": make_module_identity(name).sealing.get_secret().view.hex(),
            }
            for name in (*_MODULES, "module-3")
        },
    }


if __name__ == "__main__":
    FIXTURE.write_text(json.dumps(build_fixture(), indent=1) + "\n")
