# shellcheck shell=bash disable=SC2016,SC2034
PACKAGES=(prometheus-node-exporter curl)

works() {
    must server 'curl -fsS localhost:9100/metrics | grep ^node_load1'
    must master 'curl -m 10 server:9100; [ $? = 7 ]'
}

changes() {
    rejects 'node_exporter.enable = ["weather"]' prometheus-node-exporter
    accepts 'node_exporter = { address = "0.0.0.0", port = 9101, enable = ["processes"], disable = ["loadavg"] }'
    must master 'curl -fsS server:9101/metrics >/root/metrics && grep ^node_processes /root/metrics && ! grep ^node_load1 /root/metrics'
    accepts ''
}
