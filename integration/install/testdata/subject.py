"""The program of a copy or unit that rules act on: subject.py NAME [PORT].

Its process name shows that it is ready, or has got SIGUSR1. SIGUSR2 makes it run the Python code in its order file.
"""
import os
import signal
import sys
import threading
import time

status = 200  # of its HTTP answers


def rename(name):
    with open("/proc/self/comm", "w") as f:
        f.write(name)


def obey(*_):
    with open(f"/srv/cases/{sys.argv[1]}.order") as f:
        exec(f.read(), globals())


def start(function):
    threading.Thread(target=function, daemon=True).start()


def spin():
    while True:  # a fifth of a core, because three hosts share a small machine
        until = time.thread_time() + 0.02
        while time.thread_time() < until:
            pass
        time.sleep(0.08)


def swell(times=1000):
    for _ in range(times):
        held = b"x" * (60 << 20)
        time.sleep(8)
        del held
        time.sleep(3)


def complain():
    while True:
        print("out of luck", flush=True)
        time.sleep(1)


if len(sys.argv) > 2:
    import http.server

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(status)
            self.end_headers()

        def log_message(self, *_):
            pass

    start(http.server.HTTPServer(("", int(sys.argv[2])), Handler).serve_forever)

signal.signal(signal.SIGUSR1, lambda *_: rename("signalled"))
signal.signal(signal.SIGUSR2, obey)
rename("ready")
while True:
    time.sleep(0.5)
