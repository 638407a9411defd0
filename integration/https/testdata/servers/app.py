"""The app of servers_test.go, for WSGI and ASGI."""
import asyncio, os, time, zlib


def begin(run):
    with open(os.environ["RUNS"], "a") as runs:
        runs.write(run + "\n")


def answer(do, method, target, cookie, body):
    if do == "stream":
        return [], [b"x" * 10000] * 100
    text = f"{method} {target} {len(cookie)} {len(body)} {zlib.crc32(body)}".encode()
    return [("Content-Length", str(len(text)))], [text]


def wsgi(env, start):
    begin(env.get("HTTP_RUN", ""))
    if env.get("HTTP_DO") == "refuse":
        start("403 Forbidden", [("Content-Length", "2")])
        return [b"no"]
    time.sleep(int(env.get("HTTP_SLEEP", 0)))
    length = int(env.get("CONTENT_LENGTH") or 0)  # as PEP 3333 and Django have it
    body = env["wsgi.input"].read(length) if length else b""
    target = env.get("RAW_URI") or env["REQUEST_URI"]
    header, pieces = answer(env.get("HTTP_DO"), env["REQUEST_METHOD"], target, env.get("HTTP_COOKIE", ""), body)
    start("200 OK", header)
    return pieces


async def asgi(scope, receive, send):
    if scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.accept"})
        return await send({"type": "websocket.send", "text": (await receive())["text"]})
    got = {key.decode(): value.decode() for key, value in scope["headers"]}
    begin(got.get("run", ""))
    status, header, pieces = 403, [], [b"no"]
    if got.get("do") != "refuse":
        await asyncio.sleep(int(got.get("sleep", 0)))
        status, body, more = 200, bytearray(), True
        while more:
            message = await receive()
            body += message.get("body", b"")
            more = message.get("more_body")
        target = (scope["raw_path"] + b"?" + scope["query_string"]).decode().rstrip("?")
        header, pieces = answer(got.get("do"), scope["method"], target, got.get("cookie", ""), body)
    await send({"type": "http.response.start", "status": status, "headers": [(k.encode(), v.encode()) for k, v in header]})
    for piece in pieces + [b""]:
        await send({"type": "http.response.body", "body": piece, "more_body": piece != b""})
