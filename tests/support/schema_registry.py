"""The routes of Confluent's schema registry that Corral uses, in memory."""

from __future__ import annotations

import json
import threading
import uuid
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer


@contextmanager
def schema_registry():
    """Yields the URL. Ids count from 1, and the GUID of a schema is its id."""
    entries = []

    def respond(path, body):
        match path.strip("/").split("/"), body:
            case ["schemas", "ids" | "guids" as kind, name], None:
                return [entry for entry in entries if str(entry[kind[:-1]]) == name]
            case ["subjects", subject, "versions", "latest"], None:
                return [entry for entry in entries if entry["subject"] == subject]
            case ["subjects", subject], dict():
                return [entry for entry in entries if (entry["subject"], entry["schema"]) == (subject, body["schema"])]
            case ["subjects", subject, "versions"], dict():
                number = len(entries) + 1
                entries.append({**body, "subject": subject, "id": number, "guid": str(uuid.UUID(int=number))})
                return entries
        return []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            length = int(self.headers.get("Content-Length", 0))
            matches = respond(self.path, json.loads(self.rfile.read(length)) if length else None)
            self.send_response(200 if matches else 404)
            self.end_headers()
            self.wfile.write(json.dumps(matches[-1] if matches else {"error_code": 40401}).encode())

        do_POST = do_GET  # noqa: N815

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
