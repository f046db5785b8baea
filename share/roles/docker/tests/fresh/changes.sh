# shellcheck shell=bash disable=SC2016 source-path=SCRIPTDIR
. ../image.bash
install_packages busybox-static
add_compose
unmask_proc
for tag in 1 2 broken; do import_image $tag; done
is_open() { on_master 'curl -fsS -m 3 --noproxy "*" server:8080'; }
token='it'\''s "a" \ ${HOME} $x # \n'

rejects "$(values 1)" 'variable is not set'
secret docker.projects.shop.environment.TOKEN "$token"
accepts "$(values 1)"
serves 1
inside env | grep -xF "TOKEN=$token"
inside touch /data/order
second_run

# The firewall decides who reaches a published port, by its number on the host.
not is_open
accepts "nftables.open.shop = { tcp = [8080], from = ['192.0.2.0/24'] }
nftables.open.web.tcp = [80]
$(values 1)"
not is_open
open='nftables.open.shop = { tcp = [8080], groups = ["all"] }'
accepts "$open
$(values 2)"
is_open | grep -x 2
inside ls /data/order

rejects "$open
$(values broken)" 'health check failed' serves 2
rejects "$open
$(values missing)" 'cannot pull' serves 2
rejects "docker.daemon.data-root = '/srv/docker'
$open
$(values 2)" 'the data is in' serves 2

# A second project is built, and has a job that finishes. A crash is taken back, with the anonymous volume of a renamed service.
# blog SERVICE SUBNET [FIELD]
blog() {
    echo "$open
$(values 2)
[docker.projects.blog]
compose = '''
services:
  $1: { build: ., restart: always, stop_signal: SIGKILL, cap_drop: [ALL], volumes: [/posts], ${3-} }
  migrate: { image: 'shop:1', cap_drop: [ALL], expose: [80], command: [/bin/busybox, 'true'] }
networks: { default: { ipam: { config: [{ subnet: $2 }] } } }
'''"
}
in_blog() { docker exec blog-web-1 /bin/busybox "$@"; }
printf '%s\n' 'FROM shop:1' 'COPY page /page' | golden /etc/docker/projects/blog/Dockerfile
golden /etc/docker/projects/blog/page <<<first
accepts "$(blog web 172.29.7.0/24)"
in_blog touch /posts/one
golden /etc/docker/projects/blog/page <<<second
accepts "$(blog web 172.29.8.0/24)"
in_blog cat /page | grep -x second
in_blog ip address | grep -F 172.29.8.
rejects "$(blog worker 172.29.8.0/24 "command: [/bin/busybox, sh, -c, '/bin/busybox sleep 2; exit 1']")" 'is restarting' \
    in_blog ls /posts/one
accepts "$open
$(values 2)"

nft flush ruleset
on_master 'cfrun --from . --exit-status'
is_open
docker pause shop-web-1
not docker-site health shop
docker unpause shop-web-1

# A project that leaves the values stays stopped, and keeps its data.
secret docker.projects.shop.environment.TOKEN
accepts ''
systemctl restart docker
not serves 2
docker volume inspect shop_data
cfagent --leftovers | grep 'Compose project shop'
