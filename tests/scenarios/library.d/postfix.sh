# shellcheck shell=bash disable=SC2016,SC2034
PACKAGES=(postfix ca-certificates curl libsasl2-modules)

# delivers ADDRESS FILE
delivers() {
    local subject=mail$RANDOM
    must server "echo 'Subject: $subject' | sendmail $1"
    holds server "grep $subject $2"
}

configure() { must server 'useradd ann && useradd bob'; }

works() { delivers ann /var/mail/ann; }

# A relay on the master that offers TLS and a login, and records what it gets.
start_relay() {
    must master 'cd /root; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=master -keyout relay.key -out relay.crt; cat >relay.py
        setsid python3 -u relay.py </dev/null >relay.log 2>&1 &' <<'PYTHON'
import socket, ssl
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("relay.crt", "relay.key")
answers = {b"EHLO": b"250-master\r\n250-STARTTLS\r\n250 AUTH PLAIN", b"STAR": b"220 ok", b"AUTH": b"235 ok", b"DATA": b"354 ok"}
listener = socket.create_server(("", 587))
while True:
    peer = listener.accept()[0]
    try:
        peer.send(b"220 master ESMTP\r\n")
        while request := peer.recv(65536):
            print(request)
            peer.send(answers.get(request[:4], b"250 ok") + b"\r\n")
            if request.startswith(b"STARTTLS"):
                peer = tls.wrap_socket(peer, server_side=True)
    except OSError as error:
        print(error)
PYTHON
}

changes() {
    must master 'curl -m 10 smtp://server; [ $? = 7 ]'
    rejects 'postfix.size_limit = "large"' postfix
    accepts 'postfix = { aliases.root = ["ann", "bob"], networks = ["10.78.0.0/16"] }'
    delivers root /var/mail/bob
    must master 'echo "Subject: remote" | curl -sS -T - --mail-from root@master --mail-rcpt root@server smtp://server'
    holds server 'grep remote /var/mail/ann'

    start_relay
    secret postfix/relay_password 'a $b: #c'
    accepts 'postfix = { relay = "[master]:587", relay_user = "ann", origin = "server", extra = "smtp_host_lookup = native" }'
    must server 'echo "Subject: relayed" | sendmail ops@example.com'
    holds server 'mailq | grep -i "certificate not"'
    must master '! grep AUTH /root/relay.log'
    on master 'cat /root/relay.crt' | must server 'cat >>/etc/ssl/certs/ca-certificates.crt; systemctl restart postfix'
    holds server 'postqueue -f; mailq | grep empty'
    must master "grep relayed /root/relay.log && grep -F $(printf '\0ann\0a $b: #c' | base64) /root/relay.log"
}
