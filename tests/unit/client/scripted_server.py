"""A server on loopback that gives prepared responses, as an endpoint or as a proxy."""

import ssl
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LOST_CONNECTION = (0, b"")


@contextmanager
def serve_responses(responses, tls_files=None):
    """Yield the URL, and a list that receives the body of each request. The last status and body are repeated."""
    requests = []

    class Handler(BaseHTTPRequestHandler):
        def handle(self):
            if self.rfile.peek(1)[:1].isalpha():  # after a lost connection, the client probes for TLS
                super().handle()

        def do_POST(self):
            status, body = responses[min(len(requests), len(responses) - 1)]
            requests.append(self.rfile.read(int(self.headers.get("Content-Length", 0))))
            if status:
                self.wfile.write(b"HTTP/1.0 %d Scripted\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))

        def do_CONNECT(self):
            self.do_POST()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls_files:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*tls_files)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
        origin = "https://localhost" if tls_files else "http://127.0.0.1"
        try:
            yield f"{origin}:{server.server_port}", requests
        finally:
            server.shutdown()
