"""A web server that falls ill on request: patient.py PORT [CONFIG]."""
import http.server
import mmap
import os
import signal
import sys
import threading
import time

state = {"ill": "", "config": ""}
held = []
crashes = os.path.join(os.environ.get("STATE_DIR", "/tmp"), "crashes")


def reload(*_):
    with open(sys.argv[2]) as f:
        state["config"] = f.read().strip()


def spin():
    while True:  # a fifth of a core, because three hosts share a small machine
        until = time.thread_time() + 0.02
        while time.thread_time() < until:
            pass
        time.sleep(0.08)


def complain():
    while True:
        print("accept: too many open files", file=sys.stderr, flush=True)
        time.sleep(1)


def thrash():
    with open(os.path.join(os.environ["STATE_DIR"], "pages"), "w+b") as f:
        for _ in range(24):
            f.write(bytes(1 << 20))
            f.flush()
            os.fsync(f.fileno())
        pages = mmap.mmap(f.fileno(), 0)
    while True:
        for at in range(0, len(pages), 4096):
            pages[at]
        time.sleep(0.5)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        _, verb, illness = (self.path + "/").split("/")[:3]
        if verb == "get":
            state["ill"] = illness
        status = 500 if state["ill"] == "errors" and verb == "work" else 200
        self.send_response(status)
        self.end_headers()
        self.wfile.write(f"ill={state['ill']};config={state['config']};".encode())
        if verb != "get":
            return
        if illness == "hang":
            os.kill(os.getpid(), signal.SIGSTOP)
        elif illness == "leak":
            held.append(b"x" * (80 << 20))
        elif illness == "open":
            held.extend(open(os.devnull) for _ in range(200))
        elif illness == "crash":
            open(crashes, "w").close()
            os._exit(1)
        elif illness in ("spin", "complain", "thrash"):
            threading.Thread(target=globals()[illness], daemon=True).start()

    def log_message(self, *_):
        pass


if os.path.exists(crashes):
    sys.exit("it crashes")
signal.signal(signal.SIGHUP, reload)
http.server.HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
