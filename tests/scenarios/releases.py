"""The clients of the scenario 'releases', which run on its balancer.

Each sends its next request as soon as it has an answer, and repeats none. /root/answers gets a line for each request. /root/out gets the
servers that HAProxy does not use, whenever these change. After SIGTERM, the open requests are finished.
"""
import csv
import http.client
import signal
import socket
import threading
import time

CLIENTS = 6
stopping = threading.Event()


def request():
    connection = http.client.HTTPConnection("127.0.0.1", timeout=20)
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        page = response.read().decode().strip()
        return page if response.status == 200 else f"{time.strftime('%X')} status {response.status}"
    except (OSError, http.client.HTTPException) as error:
        return f"{time.strftime('%X')} {error!r}"
    finally:
        connection.close()


def send_requests():
    with open("/root/answers", "a", buffering=1) as answers:
        while not stopping.is_set():
            answers.write(request() + "\n")


def unused_servers():
    with socket.socket(socket.AF_UNIX) as admin:
        admin.connect("/run/haproxy/admin.sock")
        admin.sendall(b"show stat web 4 -1\n")  # 4 selects the servers.
        return [row["svname"] for row in csv.DictReader(admin.makefile()) if not row["status"].startswith("UP")]


def watch_servers():
    last = None
    with open("/root/out", "a", buffering=1) as out:
        while not stopping.wait(0.1):
            servers = unused_servers()
            if servers != last:
                print(*servers, file=out)
            last = servers


signal.signal(signal.SIGTERM, lambda *_: stopping.set())
for _ in range(CLIENTS):
    threading.Thread(target=send_requests).start()
try:
    watch_servers()
finally:
    stopping.set()
