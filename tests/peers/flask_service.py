"""A Flask service that prints its port, and then the JSON of each request. It exits when its stdin closes."""

import json
import sys
import threading

import flask
from werkzeug.serving import make_server

app = flask.Flask(__name__)


@app.post("/orders")
def orders():
    if flask.request.headers.get("Authorization") != "Bearer s3cret":
        flask.abort(401)
    print(json.dumps(flask.request.get_json()), flush=True)
    return "", 204


server = make_server("127.0.0.1", 0, app)
print(server.port, flush=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
sys.stdin.read()
