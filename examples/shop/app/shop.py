"""POST /ITEM stores an order. GET /health asks the database."""
import os
import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2


def execute(statement, values=None):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=2, tcp_user_timeout=2000)) as db, db:
        db.cursor().execute(statement, values)


class Shop(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer("SELECT FROM orders LIMIT 0")

    def do_POST(self):
        self.answer("INSERT INTO orders (item) VALUES (%s)", [self.path[1:]])

    def answer(self, *query):
        try:
            execute(*query)
            self.send_response_only(200)
        except psycopg2.Error as error:
            print(self.headers.get("X-Request-Id", "-"), error, file=sys.stderr)
            self.send_response_only(500 if isinstance(error, psycopg2.ProgrammingError) else 503)
        self.end_headers()


def migrate():
    for _ in range(60):  # the database may be restarting with a new password
        try:
            execute("SELECT")
            break
        except psycopg2.OperationalError:
            time.sleep(1)
    with open("schema.sql") as schema:
        execute(schema.read())


if sys.argv[1] == "migrate":
    migrate()
else:
    ThreadingHTTPServer(("", int(os.environ["PORT_HTTP"])), Shop).serve_forever()
