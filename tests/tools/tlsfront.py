"""tlsfront.py IDENTITY ROOT PORT: a TLS proxy to a loopback port that requires a client certificate. Prints its own port."""

import asyncio
import ssl
import sys

identity, root, port = sys.argv[1:]


async def copy(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)
    writer.close()


async def serve(reader, writer):
    answers, requests = await asyncio.open_connection("127.0.0.1", port)
    await asyncio.gather(copy(reader, requests), copy(answers, writer), return_exceptions=True)


async def main():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(identity)
    context.load_verify_locations(root)
    context.verify_mode = ssl.CERT_REQUIRED
    server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


asyncio.run(main())
