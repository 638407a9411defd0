"""A gRPC server that prints its port, or with "ADDRESS PEM" a client that prints what its calls return."""
import queue
import sys
from concurrent import futures

import grpc


def serve():
    def fail(request, context):
        context.abort(grpc.StatusCode.NOT_FOUND, "no such thing")

    def fail_late(request, context):
        yield b"one"
        context.set_trailing_metadata([("reason", "late")])
        context.abort(grpc.StatusCode.ABORTED, "enough")

    def chat(requests, context):
        for request in requests:
            if request == b"bye":
                return
            yield request.upper()

    server = grpc.server(futures.ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("test", {
        "Size": grpc.unary_unary_rpc_method_handler(lambda request, context: b"%d" % len(request)),
        "Fail": grpc.unary_unary_rpc_method_handler(fail),
        "FailLate": grpc.unary_stream_rpc_method_handler(fail_late),
        "Chat": grpc.stream_stream_rpc_method_handler(chat),
    })])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    print(port, flush=True)
    sys.stdin.read()


def call(address, pem):
    options = [("grpc.default_authority", "web.test"), ("grpc.enable_http_proxy", 0)]
    if pem:
        credentials = grpc.ssl_channel_credentials(pem.encode())
        channel = grpc.secure_channel(address, credentials, options + [("grpc.ssl_target_name_override", "web.test")])
    else:
        channel = grpc.insecure_channel(address, options)
    print(channel.unary_unary("/test/Size")(bytes(3000000), timeout=60).decode())
    try:
        channel.unary_unary("/test/Fail")(b"", timeout=60)
    except grpc.RpcError as e:
        print(e.code().name, e.details())
    try:
        for reply in channel.unary_stream("/test/FailLate")(b"", timeout=60):
            print(reply.decode())
    except grpc.RpcError as e:
        print(e.code().name, e.details(), dict(e.trailing_metadata())["reason"])
    # Each request waits for the reply before it, and the server ends while the client's side is open.
    requests = queue.Queue()
    replies = channel.stream_stream("/test/Chat")(iter(requests.get, None), timeout=60)
    for word in b"a", b"b":
        requests.put(word)
        print(next(replies).decode())
    requests.put(b"bye")
    print(list(replies), replies.code().name)
    requests.put(None)


call(*sys.argv[1:]) if sys.argv[1:] else serve()
