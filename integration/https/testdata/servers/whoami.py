"""A WSGI app that answers with the number of its copy."""
import os


def application(env, start):
    text = ("copy " + os.environ["GANGLION_COPY"]).encode()
    start("200 OK", [("Content-Length", str(len(text)))])
    return [text]
