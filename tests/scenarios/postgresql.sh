# shellcheck shell=bash
# PostgreSQL as the cluster package 'db', and the host 'client', which keeps inserting numbered rows.
BIN=/usr/lib/postgresql/15/bin UNIT=postgresql@15-main ADDRESS=10.78.2.7
PSQL="$BIN/psql -h $ADDRESS -U postgres -qAt -v ON_ERROR_STOP=1"
[ -x $BIN/postgres ] || fail 'needs postgresql-15 (see tests/setup)'

acknowledged() { on client 'wc -l </root/acknowledged'; }
has_written() { [ "$(acknowledged)" -ge "$1" ]; }
no_row_is_lost() {
    local lost
    within 60 has_written $(($(acknowledged) + 10)) || wrong "the client cannot write: $(on client 'tail -n 2 /root/errors')"
    # The list is copied before the query, which therefore sees all of its rows.
    lost=$(on client "set -eo pipefail; cd /root; sort acknowledged >expected; timeout 20 $PSQL -c 'SELECT n FROM orders' | sort >found
        comm -23 expected found | sort -n") || wrong 'cannot read the rows'
    [ -z "$lost" ] || wrong "$(wc -l <<<"$lost") acknowledged rows are lost, from ${lost%%$'\n'*} to ${lost##*$'\n'}"
}

# deploy_postgresql NODE...
deploy_postgresql() {
    local node
    for node; do
        # The lab's machines have neither the log directory nor the enabled unit that apt leaves.
        must "$node" "install -d -g postgres -m 1775 /var/log/postgresql && cd /etc/postgresql/15/main &&
            echo \"listen_addresses = '*'\" >conf.d/lab.conf && echo 'host all postgres 10.78.1.0/24 trust' >>pg_hba.conf &&
            systemctl enable postgresql && systemctl daemon-reload && systemctl start postgresql && systemctl is-active $UNIT &&
            systemctl stop postgresql $UNIT"
    done
    start_cluster "$@"
    must "$1" 'mount /dev/shared0 /mnt && cp -a /var/lib/postgresql/. /mnt/ && umount /mnt'
    must "$1" "cmdeploypkg db --unit $UNIT --filesystem /dev/shared0:/var/lib/postgresql --address $ADDRESS \
        --health 'pg_isready -q -h $ADDRESS' --validate '$BIN/postgres -C port -D /etc/postgresql/15/main'"

    # The client creates its table where that is missing, so that a standby's local database would acknowledge rows too.
    on client 'cat >/root/writer' <<WRITER
for ((n = 1; ; n++)); do
    timeout 3 $PSQL -c 'CREATE TABLE IF NOT EXISTS orders (n int PRIMARY KEY)' -c "INSERT INTO orders VALUES (\$n)" &&
        echo \$n >>/root/acknowledged && echo \$EPOCHREALTIME >>/root/times
    sleep 0.1
done
WRITER
    on client ': >/root/acknowledged; PGSSLMODE=disable setsid bash /root/writer </dev/null >/root/errors 2>&1 &'
}
