"""Produces events with the CloudEvents SDK's Kafka binding, and receives them with its HTTP binding.

    cloud_events.py BROKERS TOPIC

Prints its port. When stdin closes, prints the sent and the received events as JSON, by id.
"""

import json
import sys
import threading

import flask
from cloudevents.core.bindings import http, kafka
from cloudevents.core.v1.event import CloudEvent
from confluent_kafka import Producer
from werkzeug.serving import make_server

CASES = [
    ({"datacontenttype": "application/json"}, {"name": "Zoë"}),
    ({"datacontenttype": "application/json", "subject": ' Euro € 😀 "%41" a+b, c=d '}, {"n": 1}),
    ({"datacontenttype": "text/plain; charset=utf-8", "tenant": "Åsa", "partitionkey": "k"}, "text"),
    ({"datacontenttype": "image/png", "dataschema": "urn:shop:a%20b"}, b"\x89\xff\x00"),
]

app = flask.Flask(__name__)
sent, received = {}, {}


def describe(event):
    return {**event.get_attributes(), "data": event.get_data()}


@app.post("/")
def receive():
    event = http.from_http_event(http.HTTPMessage(dict(flask.request.headers), flask.request.get_data()))
    received[event.get_id()] = describe(event)
    return "", 204


def produce(brokers, topic):
    producer = Producer({"bootstrap.servers": brokers})
    for encode in (kafka.to_binary_event, kafka.to_structured_event):
        for attributes, data in CASES:
            event = CloudEvent({"id": str(len(sent)), "source": "/shop", "type": "order.created", **attributes}, data)
            sent[event.get_id()] = describe(event)
            message = encode(event)
            producer.produce(topic, message.value, message.key, headers=message.headers)
    if producer.flush(60):
        sys.exit("the events were not acknowledged")


produce(*sys.argv[1:])
server = make_server("127.0.0.1", 0, app)
print(server.port, flush=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
sys.stdin.read()
print(json.dumps({"sent": sent, "received": received}, default=str))
