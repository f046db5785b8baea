# shellcheck shell=bash
finds() { promtool query instant http://127.0.0.1:9090 "$1" | grep '=>'; }
has_mails() { [ "$(grep -sc "^Subject: .*FIRING.*$1" /var/mail/root)" = "$2" ]; }
# nginx_is start|stop
nginx_is() {
    systemctl "$1" nginx
    systemctl start site-metrics
}

# The tests of the rules expect the default of prometheus.wait.
sed "s/for: 4s/for: 5m/" /etc/prometheus/rules.d/site.yml >/tmp/site.yml
promtool test rules rules.yml
not on_master 'curl -fm 3 server:9090 || curl -fm 3 server:9093 || echo >/dev/tcp/server/9094'
not runuser -u nobody -- cat /etc/prometheus/alertmanager.yml
within 90 finds 'dsau_service_active{host="server.example.test", unit="nginx.service"} == 1'
# With so short a wait, the boot itself may have caused alerts.
systemctl start site-metrics
within 30 not finds 'dsau_metrics_ok == 0 or node_textfile_scrape_error == 1 or dsau_service_active{host!=""} == 0
    or ALERTS{alertname="ServiceDown"}'
sleep 5
rm -f /var/mail/root

# A service that stops causes one mail, and a silence stops the next.
nginx_is stop
within 60 has_mails ServiceDown 1
nginx_is start
within 30 not finds 'ALERTS{alertname="ServiceDown"}'
amtool silence add alertname=ServiceDown --duration=1h --comment=test --author=test
nginx_is stop
is_silenced() { amtool alert query --silenced | grep ServiceDown; }
within 60 is_silenced
sleep 6
has_mails ServiceDown 1
nginx_is start

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=a -days 3 -keyout /etc/ssl/a.key -out /etc/ssl/a.crt
accepts 'nginx.vhosts.a = { name = "a", certificate = "/etc/ssl/a.crt", key = "/etc/ssl/a.key" }
    prometheus.jobs.shop = { group = "nginx", port = 80, path = "/missing" }'
systemctl start site-metrics
within 60 has_mails CertificateEnds 1
within 60 has_mails TargetDown 1

rejects 'prometheus.retention = "6m"' 'how long metrics are kept'
rejects 'prometheus.receivers = []' 'undefined receiver'
echo 'groups: [{ name: own, rules: [{ alert: Own, expr: "up ==" }] }]' | golden /etc/prometheus/rules.d/own.yml
rejects '' 'parse error' finds up
echo 'groups: [{ name: own, rules: [{ alert: Own, expr: "up == 1" }] }]' | golden /etc/prometheus/rules.d/own.yml
accepts 'node_exporter.site_metrics = false'
within 30 finds 'ALERTS{alertname="Own"}'
within 30 not finds 'dsau_service_active{host!=""}'
