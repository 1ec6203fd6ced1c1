"""tokenregistry.py IDENTITY RECORDING: serves the recorded chart web 1.0.0 and its provenance as an OCI registry over TLS.

Prints two ports. The first is open. The second requires a token, which the first issues.
"""

import base64
import hashlib
import json
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

recorded = json.loads(Path(sys.argv[2]).read_text())["files"]
paths = {"/token": b'{"token": "issued"}'}


def layer(kind, content):
    digest = "sha256:" + hashlib.sha256(content).hexdigest()
    paths[f"/v2/charts/web/blobs/{digest}"] = content
    return {"mediaType": f"application/vnd.cncf.helm.chart.{kind}", "digest": digest}


layers = [
    layer("content.v1.tar+gzip", base64.b64decode(recorded["/web-1.0.0.tgz"]["base64"])),
    layer("provenance.v1.prov", recorded["/web-1.0.0.tgz.prov"].encode()),
]
paths["/v2/charts/web/manifests/1.0.0"] = json.dumps({"schemaVersion": 2, "layers": layers}).encode()


class Registry(BaseHTTPRequestHandler):
    def do_HEAD(self):
        content = paths.get(self.path.partition("?")[0], b"")
        if self.server is protected and self.headers["Authorization"] != "Bearer issued":
            content = b""
            self.send_response_only(401)
            self.send_header("WWW-Authenticate", f'Bearer realm="https://127.0.0.1:{public.server_port}/token"')
        else:
            self.send_response_only(200 if content else 404)
        self.send_header("Content-Length", len(content))
        self.end_headers()
        return content

    def do_GET(self):
        self.wfile.write(self.do_HEAD())


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.argv[1])
public, protected = (ThreadingHTTPServer(("127.0.0.1", 0), Registry) for _ in range(2))
for server in (public, protected):
    server.socket = context.wrap_socket(server.socket, server_side=True)
print(public.server_port, protected.server_port, flush=True)
threading.Thread(target=public.serve_forever).start()
protected.serve_forever()
