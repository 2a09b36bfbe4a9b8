"""A Starlette service that streams its progress, and prints a request's body once the work is done.

The body says what happens on the way. The service prints its port first, and exits when its stdin closes.
"""

import asyncio
import json
import socket
import sys
import threading

import uvicorn
from starlette.applications import Starlette
from starlette.responses import StreamingResponse
from starlette.routing import Route

seen: set[str] = set()


async def work(mode):
    is_first = mode not in seen
    seen.add(mode)
    for _ in range(20):
        yield b"." * (100_000 if mode == "long" else 50)
        await asyncio.sleep(0.01)
    if is_first and mode == "crash":
        raise RuntimeError("the upstream is gone")
    if is_first and mode == "hang":
        await asyncio.Event().wait()
    print(json.dumps(mode), flush=True)


async def stream(request):
    return StreamingResponse(work((await request.body()).decode()))


app = Starlette(routes=[Route("/", stream, methods=["POST"])])
listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1], flush=True)
server = uvicorn.Server(uvicorn.Config(app, log_level="critical"))
threading.Thread(target=server.run, args=([listener],), daemon=True).start()
sys.stdin.read()
