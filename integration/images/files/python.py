import json
import multiprocessing
import os
from pathlib import Path
from subprocess import check_output


def last_word(*command):
    return check_output(command, text=True).split()[-1]


def pty():
    ends = os.openpty()
    try:
        return os.ttyname(ends[1])
    finally:
        for end in ends:
            os.close(end)


PROBES = {
    "groups": os.getgroups,
    "setuid": lambda: last_word("id-setuid", "-u"),
    "capability": lambda: last_word("grep-cap", "CapEff", "/proc/self/status"),
    "pty": pty,
    "semaphore": lambda: multiprocessing.Semaphore() and "ok",  # lies in /dev/shm
}


def answer():
    facts = {}
    for name, probe in PROBES.items():
        try:
            facts[name] = str(probe())
        except Exception as error:
            facts[name] = f"error: {error}"
    with open("instance/hits", "ab", buffering=0) as hits:
        hits.write(b".")
        count = hits.tell()
    version = Path("/version")
    return {"uid": os.getuid(), "hits": count, "version": version.read_text() if version.exists() else "", "facts": facts}


def serve(request, respond):
    body = "" if request["PATH_INFO"] == "/health" else json.dumps(answer())
    respond("200 OK", [])
    return [body.encode()]
