#!/usr/bin/python3
"""A web app, a worker and a report. The worker numbers its rows, and prints each one that it has committed."""
import http.server
import os
import sqlite3
import sys
import time

if sys.argv[1] == "web":
    class Page(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(os.environ["API_TOKEN"].encode())

    http.server.HTTPServer(("", 8000), Page).serve_forever()

if sys.argv[1] == "report":
    print("orders:", sqlite3.connect(sys.argv[2]).execute("select count(*) from orders").fetchone()[0])
    sys.exit()

open("/etc/shop/worker.conf").close()
db = sqlite3.connect(os.environ["STATE_DIRECTORY"] + "/shop.db", isolation_level=None)
db.execute("pragma journal_mode = wal")
db.execute("create table if not exists orders (n integer primary key)")
while True:
    print("committed", db.execute("insert into orders values (null)").lastrowid, flush=True)
    time.sleep(0.1)
