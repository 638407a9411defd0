"""Transfers between accounts, whose sum is always 0.

bank.py postgresql    transfers in the local PostgreSQL, with a checkpoint each second
bank.py sqlite FILE   transfers in SQLite, in WAL mode
bank.py audit FILE    checks an SQLite file, and prints its figures
"""
import random
import sqlite3
import sys
import time

import psycopg2

ACCOUNTS = 50000
SCHEMA = f"""
CREATE TABLE IF NOT EXISTS accounts (id integer PRIMARY KEY, balance integer, bookings integer, filler text);
WITH RECURSIVE n(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n WHERE id < {ACCOUNTS})
INSERT INTO accounts SELECT id, 0, 0, '{"x" * 200}' FROM n WHERE NOT EXISTS (SELECT 1 FROM accounts);
"""


def transfers(db, checkpoint):
    last = time.monotonic()
    while True:
        amount = random.randint(1, 1000000)
        with db:
            for change in amount, -amount:
                db.cursor().execute(f"UPDATE accounts SET balance = balance + {change}, bookings = bookings + 1 WHERE id = {random.randint(1, ACCOUNTS)}")
        if time.monotonic() > last + 1:
            db.cursor().execute(checkpoint)
            last = time.monotonic()
        time.sleep(0.005)  # other tests need CPU time too


while sys.argv[1] == "postgresql":
    try:
        db = psycopg2.connect("dbname=postgres")
        with db:
            db.cursor().execute(SCHEMA)
        transfers(db, "CHECKPOINT")
    except (psycopg2.OperationalError, psycopg2.InterfaceError):  # the database restarts
        time.sleep(0.5)
db = sqlite3.connect(sys.argv[2], timeout=60)
if sys.argv[1] == "sqlite":
    db.executescript("PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = 50;" + SCHEMA)
    transfers(db, "PRAGMA wal_checkpoint(TRUNCATE)")
assert (found := db.execute("PRAGMA integrity_check").fetchall()) == [("ok",)], found
print("figures %d %d %d" % db.execute("SELECT count(*), sum(balance), sum(bookings) FROM accounts").fetchone())
