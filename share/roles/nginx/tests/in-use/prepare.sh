# shellcheck shell=bash disable=SC2016
install_packages nginx
mkdir /srv/blog /srv/wiki
echo blog >/srv/blog/index.html
echo wiki >/srv/wiki/index.html
echo page >/var/www/html/index.html
systemctl start nginx

serves() { on_master "curl -fsS -H 'Host: $1.example.test' server" | grep -x "$2"; }
rejects 'nginx.takeover = false' /var/www/html/index.html serves blog page

sed -i 's|root /var/www/html|root /srv/blog|' /etc/nginx/sites-available/default
echo 'server { listen 80; server_name wiki.example.test; root /srv/wiki; }' >/etc/nginx/sites-enabled/wiki
systemctl reload nginx
within 10 serves wiki wiki
rejects 'nginx.takeover = false' sites-enabled/default serves other blog

# This server would get all requests to that address.
sed -i "s/listen 80/listen $(hostname -I | cut -d' ' -f1):80/" /etc/nginx/sites-enabled/wiki
systemctl restart nginx
