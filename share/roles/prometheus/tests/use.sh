# shellcheck shell=bash
# Prometheus scrapes itself and Alertmanager.
server=http://$(value prometheus.address):$(value prometheus.port)
scrapes_both() { promtool query instant "$server" 'sum(up{job="prometheus", host!=""})' | grep '=> 2 '; }
within 150 scrapes_both
