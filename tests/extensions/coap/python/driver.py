"""aiocoap as a program that clients.mjs drives. Its arguments, if any, are the name and the hexadecimal bytes of a pre-shared key."""

import asyncio
import sys

import aiocoap


def show(number, response):
    print(number, response.code.dotted, "/".join(response.opt.location_path), response.payload.decode(), sep="\t", flush=True)


async def serve(context, number, method, uri, payload):
    is_observation = method == "OBSERVE"
    message = aiocoap.Message(code=aiocoap.GET if is_observation else aiocoap.Code[method], uri=uri, payload=payload.encode())
    message.opt.observe = 0 if is_observation else None
    request = context.request(message)
    show(number, await request.response)
    if is_observation:
        async for notification in request.observation:
            show(number, notification)


async def main():
    context = await aiocoap.Context.create_client_context()
    if sys.argv[1:]:
        name, key = sys.argv[1:]
        context.client_credentials.load_from_dict({"coaps://*": {"dtls": {"client-identity": name.encode(), "psk": bytes.fromhex(key)}}})
    requests = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        requests.append(asyncio.create_task(serve(context, *line.rstrip("\n").split("\t"))))


asyncio.run(main())
