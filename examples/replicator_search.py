"""A search index that follows a database: it takes the changes that the replicator sends.

Start it, and then the replicator with the task in docs/replicator/webhook.md::

    python examples/replicator_search.py search.db 8000
    corral replicator run tasks.toml

    curl 'http://127.0.0.1:8000/?q=anne'
"""

import json
import sqlite3
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qs, urlsplit

index = sqlite3.connect(sys.argv[1])
index.execute("CREATE TABLE IF NOT EXISTS places (id INTEGER PRIMARY KEY, place TEXT UNIQUE)")
index.execute("CREATE VIRTUAL TABLE IF NOT EXISTS pages USING fts5 (text)")
index.execute("CREATE TABLE IF NOT EXISTS requests (last INTEGER)")


def take(request: dict) -> None:
    with index:  # The changes and the number are stored together, or nothing is.
        (last,) = index.execute("SELECT max(last) FROM requests").fetchone()
        if last is not None and request["number"] <= last:
            return
        for notice in request.get("notices", ()):
            print(f"the index may differ from {notice['table']}: {notice['cause']}", file=sys.stderr)
        for change in request["changes"]:
            if change["op"] == "t":  # All rows of the table are gone.
                places = "SELECT id FROM places WHERE instr(place, ?) = 1"
                index.execute(f"DELETE FROM pages WHERE rowid IN ({places})", (f"{change['table']} {{",))
                continue
            place = f"{change['table']} {json.dumps(change['key'])}"
            index.execute("INSERT OR IGNORE INTO places (place) VALUES (?)", (place,))
            (number,) = index.execute("SELECT id FROM places WHERE place = ?", (place,)).fetchone()
            index.execute("DELETE FROM pages WHERE rowid = ?", (number,))
            if change["after"] is not None:
                text = " ".join(str(value) for value in change["after"].values())
                index.execute("INSERT INTO pages (rowid, text) VALUES (?, ?)", (number, text))
        index.execute("DELETE FROM requests")
        index.execute("INSERT INTO requests VALUES (?)", (request["number"],))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        take(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.answer(b"")

    def do_GET(self) -> None:
        words = parse_qs(urlsplit(self.path).query).get("q", [""])[0]
        quoted = '"' + words.replace('"', '""') + '"'
        found = (
            "SELECT place, text FROM pages JOIN places ON id = pages.rowid WHERE pages MATCH ? ORDER BY rank LIMIT 20"
        )
        rows = index.execute(found, (quoted,))
        self.answer("".join(f"{place}: {text}\n" for place, text in rows).encode())

    def answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
