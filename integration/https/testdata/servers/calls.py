"""With "serve ADDRESS [AGE_MS]" a gRPC server that refuses to run a call twice. With "call ADDRESS NAME" its client."""
import collections, sys, time
from concurrent import futures

import grpc


def serve(address, age_ms=None):
    seen = set()

    def once(request, context):
        if request in seen:
            context.abort(grpc.StatusCode.ALREADY_EXISTS, "the call ran twice")
        seen.add(request)
        time.sleep(0.01)
        return request

    handler = grpc.method_handlers_generic_handler("test", {"Once": grpc.unary_unary_rpc_method_handler(once)})
    options = [("grpc.max_connection_age_ms", int(age_ms))] if age_ms else []
    server = grpc.server(futures.ThreadPoolExecutor(30), [handler], options=options)
    server.add_insecure_port(address)
    server.start()
    server.wait_for_termination()


def call(address, name):
    options = [("grpc.default_authority", name), ("grpc.enable_http_proxy", 0), ("grpc.enable_retries", 0)]
    once = grpc.insecure_channel(address, options).unary_unary("/test/Once")

    def outcome(number):
        request = b"call %d" % number
        try:
            return "ok" if once(request, timeout=60) == request else "wrong reply"
        except grpc.RpcError as e:
            return e.details()

    print(dict(collections.Counter(futures.ThreadPoolExecutor(30).map(outcome, range(3300)))))


{"serve": serve, "call": call}[sys.argv[1]](*sys.argv[2:])
