# shellcheck shell=bash disable=SC2016,SC2120,SC2153,SC2154
# Sets up the example site, and uses its services. The scenario defines masters, master, kind and hosts.

# The machines share the packages of this one, so these are removed from them first.
version=$(apt-cache depends postgresql | sed -n 's/.*Depends: postgresql-//p')
PACKAGES=(haproxy libsasl2-modules nftables nginx nginx-common nginx-light postfix prometheus-node-exporter redis-server redis-tools postgresql
    "postgresql-$version" postgresql-client "postgresql-client-$version" postgresql-common postgresql-client-common ssl-cert)
repository=$PROJECT/target/repository-$(cut -d. -f1 /etc/debian_version)
# The guide shows the output of its four hosts with a single master.
plain=--plain
if [ -z "$kind" ] && [ "${hosts[*]}" = 'lb web1 web2 db' ]; then plain=''; fi

in_tree() { must "$master" "set -e; cd $MASTER; $1"; }
# holds HOST LINE: old processes may outlive a reload for a moment.
holds() { within 30 on "$@" || must "$@"; }
ssh_ops() { echo "ssh -i /root/ops -o BatchMode=yes ops@$1"; }

# cloud_image HOST: as a provider delivers it, with the master's key for admin and a drop-in that allows passwords.
cloud_image() {
    must "$1" "set -e
        rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/*; mkdir -p /var/log/apt
        DEBIAN_FRONTEND=noninteractive apt-get purge -y \$(dpkg-query -W -f '\${Package}\n' ${PACKAGES[*]} 2>/dev/null)
        rm -rf /etc/postgresql /var/lib/postgresql /etc/systemd/system/{systemd-sysctl.service,*.wants/c[fm]*} /usr/lib/systemd/system/{cf,cmcluster,clog}*
        for user in postgres redis; do ! id \$user || userdel \$user; done
        chown root:mail /var/mail; chmod 2775 /var/mail; systemctl daemon-reload"
    on "$1" 'bash -s NOPASSWD:' <"$PROJECT/tests/lab/fresh-host"
    on "$master" 'cat /root/.ssh/authorized_keys' | on "$1" 'runuser -u admin -- install -D -m 600 /dev/null /home/admin/.ssh/authorized_keys
        cat >/home/admin/.ssh/authorized_keys; echo PasswordAuthentication yes >/etc/ssh/sshd_config.d/50-cloud-init.conf; systemctl restart ssh'
}

# accept_key HOST: on a terminal the wizard asks for this.
accept_key() {
    local one key
    key=$(on "$1" 'cut -d" " -f1,2 /etc/ssh/ssh_host_ed25519_key.pub')
    for one in "${masters[@]}"; do
        on "$one" "sed -i '/^$1,/d' /root/.ssh/known_hosts; echo '$1,$1.lab.example.com $key' >>/root/.ssh/known_hosts"
    done
}

# set_up [HOST:KIND...]: these further hosts are started too, and are not part of the site.
set_up() {
    local host line lines=()
    "$PROJECT/tests/lab/repository" "$repository" "${PACKAGES[@]}"
    lab -r "$ROOT" -p "$repository" up "${masters[@]/%/$kind}" "${hosts[@]/%/:systemd}" "$@" >/dev/null
    logins "${masters[@]}"
    if [ -n "$kind" ]; then
        start_cluster "${masters[@]}"
        printf '%s\n' HA=y VOLUME_GROUP=none LOGICAL_VOLUME=/dev/shared0 FILE_SYSTEM=/csync 'MOUNT_OPTIONS="-o rw"' FILE_SYSTEM_TYPE=ext4 \
            IP_ADDRESS=10.78.2.1 SUBNET=10.78.0.0/16 MANAGE_CLIENTS=n | on "$master" 'cat >/root/answers'
        must "$master" 'csync_wizard -f /root/answers'
    fi
    for host in "${hosts[@]}"; do
        cloud_image "$host"
        accept_key "$host"
    done
    must "$master" 'cd /root; ssh-keygen -q -t ed25519 -N "" -f ops
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=lb -keyout site.key -out site.crt && cat site.crt site.key >site.pem'
    while IFS= read -r -d '' _ && IFS= read -r -d '' line; do
        lines+=("$line")
    done < <("$PROJECT/tests/guide" steps ${plain:+"$plain"} "$PROJECT/share/doc/site.md" 'Set it up')
    [ ${#hosts[@]} != 1 ] || lines[0]=${lines[0]/admin@lb*admin@db/admin@db}
    must "$master" "${lines[0]}"
    golden "$master" servers/etc/apt/sources.list.d/site.list <<<'deb [trusted=yes] file:/packages ./'
    for line in "${lines[@]:1}"; do in_tree "$line"; done
    if [ -n "$kind" ]; then
        on node1 'tar -c -C /root ops' | on node2 'tar -x -C /root'
        must node1 'cmhaltpkg csync && cmrunpkg -n node2 csync && cmmodpkg -e csync'
        master=node2
    fi
}

# Use

PAGE='curl -fksS -m 5 -H "Host: shop.example.com" "https://lb/?[1-4]"'
serves() { holds "$master" "[ \"\$($PAGE | sort -u | xargs)\" = '$1' ]"; }
AS_SHOP='runuser -u www-data -- sh -ec '\''set -a; . /etc/shop/environment; cd /; eval "$0"'\'
query() { echo "$AS_SHOP 'psql -XAtwc \"$1\"'"; }
cache() { echo "$AS_SHOP 'redis-cli -h \$REDIS_HOST $1'"; }

base_works() {
    local host mail=mail$RANDOM
    for host in "${hosts[@]}"; do
        must "$master" "$(ssh_ops "$host") sudo id -u | grep -x 0"
        must "$master" "ssh -o BatchMode=yes root@$host true 2>&1 | grep -F 'denied (publickey).'"
        must "$host" "echo 'Subject: $mail' | sendmail root"
        holds "$host" "grep $mail /var/mail/ops"
        must "$host" 'grep -x 2048 /proc/sys/net/core/somaxconn && curl -fsS localhost:9100/metrics | grep ^node_load1'
        must "$master" "curl -m 1 $host:9100; [ \$? = 28 ]"
    done
}

database_works() {
    holds db 'PGPASSWORD=$(cat /var/opt/dsau/cfengine/values/shop/postgresql/users/shop/password) psql -XAtw -h localhost -U shop -c "SELECT user" | grep -x shop'
    must db 'PGPASSWORD=wrong psql -Xw -h localhost -U shop -c "" 2>&1 | grep "authentication failed"'
    must db 'REDISCLI_AUTH=$(cat /var/opt/dsau/cfengine/values/shop/redis/password) redis-cli ping | grep PONG && redis-cli ping | grep NOAUTH'
}

services_work() {
    base_works
    database_works
    serves 'shop 1.0 on web1 shop 1.0 on web2'
    must "$master" 'curl -fksS -H "Host: blog.example.com" https://lb/ | grep "^blog on web"'
    must web1 "$(query 'SELECT user') | grep -x shop"
    must web2 "$(cache 'set a b') | grep -x OK"
}
