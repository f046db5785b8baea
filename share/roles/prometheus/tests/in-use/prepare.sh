# shellcheck shell=bash
install_packages prometheus prometheus-alertmanager
echo 'ARGS="--storage.tsdb.retention.time=1y"' >/etc/default/prometheus
echo 'scrape_configs: [{ job_name: old, scrape_interval: 1s, static_configs: [{ targets: ["localhost:9090"] }] }]' \
    >/etc/prometheus/prometheus.yml
systemctl restart prometheus prometheus-alertmanager
has_old() { promtool query instant http://127.0.0.1:9090 'up{job="old"}' | grep '=> 1'; }
within 60 has_old
within 20 amtool --alertmanager.url=http://127.0.0.1:9093 silence add alertname=Old --duration=1d --comment=kept --author=test
rejects 'prometheus.takeover = false' /etc/default/prometheus has_old
