"""An identity provider that also exchanges its tokens for credentials."""

from keystead.core.identities.session import format_iso_time
from keystead.host.system import HostClock
from tests.simulators.identity_provider import IdentityProvider

ROLE = "arn:aws:iam::123456789012:role/people"


class ProviderWithSts(IdentityProvider):
    """The provider, which also answers as Keystead's identity service does under ``/sts``."""

    def __init__(self, certificate=None):
        super().__init__(certificate)
        self.redirect_uris = []
        self.sessions = []
        self.refused = []
        self.moved = ""
        """The path that redirects elsewhere."""
        self.seconds = 3_600
        self.token_responses = []
        """The status and content of the token endpoint's next responses."""
        self.refresh_tokens = []

    def serve(self, handler, path, query):
        """Answer a request, or send it elsewhere."""
        if path != self.moved:
            super().serve(handler, path, query)
            return
        handler.send_response(302)
        handler.send_header("location", f"{self.url}/elsewhere")
        handler.end_headers()

    def answer(self, path, form):
        """Give credentials once for each token."""
        self.redirect_uris += [form["redirect_uri"]] if "redirect_uri" in form else []
        self.refresh_tokens += [form["refresh_token"]] if "refresh_token" in form else []
        if path == "/token" and self.token_responses:
            return self.token_responses.pop(0)
        if path != "/sts":
            return super().answer(path, form)
        self.sessions.append(form["RoleSessionName"])
        if self.refused:
            return 400, f"<ErrorResponse><Error><Code>{self.refused.pop(0)}</Code></Error></ErrorResponse>".encode()
        end = format_iso_time(HostClock().now() + self.seconds * 1000)
        parts = {"AccessKeyId": f"ASIA{len(self.sessions)}", "SecretAccessKey": "secret", "SessionToken": "token"}
        text = "".join([f"<{name}>{value}</{name}>" for name, value in {**parts, "Expiration": end}.items()])
        assert (form["Action"], form["RoleArn"]) == ("AssumeRoleWithWebIdentity", ROLE)
        return (
            200,
            f'<a xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><Credentials>{text}</Credentials></a>'.encode(),
        )
