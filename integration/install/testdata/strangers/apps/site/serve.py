"""Answers HTTP and UDP at the ports in its arguments, over IPv4 and IPv6."""
import http.server
import socket
import sys
import threading


class Server(http.server.ThreadingHTTPServer):
    address_family = socket.AF_INET6

    def server_bind(self):  # the inherited one looks up the host's name
        self.socket.bind(self.server_address)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.end_headers()


def echo(port):
    s = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    s.bind(("::", port))
    while True:
        s.sendto(*s.recvfrom(100))


for port in sys.argv[2:]:
    threading.Thread(target=echo, args=[int(port)]).start()
Server(("::", int(sys.argv[1])), Handler).serve_forever()
