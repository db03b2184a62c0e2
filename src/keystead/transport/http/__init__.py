"""The HTTP/1.1 server of the front end and identity service (``spec/http.md``), and the outgoing HTTP client.

``webhook`` sends notifications, and ``prometheus`` serves metrics.
"""
