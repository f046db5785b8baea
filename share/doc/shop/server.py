"""The application of site.md and cookbook.md. It answers on port 3000 of the loopback with its version and its host."""
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

VERSION = Path(__file__).with_name("VERSION").read_text().strip()
PAGE = f"shop {VERSION} on {socket.gethostname().split('.')[0]}\n".encode()


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(PAGE)))
        self.end_headers()
        self.wfile.write(PAGE)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.do_GET()

    def log_request(self, code: object = None, size: object = None) -> None:
        """Leaves the access log to nginx."""


ThreadingHTTPServer(("127.0.0.1", 3000), Shop).serve_forever()
