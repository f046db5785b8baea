# shellcheck shell=bash source-path=SCRIPTDIR
. ../image.bash
install -D -m 644 /dev/stdin /etc/docker/daemon.json <<<'{ "bip": "172.30.0.1/24" }'
install_packages busybox-static curl docker.io
grep -q ^12 /etc/debian_version || install_packages docker-cli docker-compose
add_compose
unmask_proc
systemctl start docker
import_image 1
mkdir /srv/shop
values 1 | sed '1,3d; $d' >/srv/shop/compose.yaml
TOKEN=one docker compose --project-directory /srv/shop up --detach
inside touch /data/order
rejects 'docker.takeover = false' 'daemon.json.*container shop-web-1' serves 1
