# shellcheck shell=bash source-path=SCRIPTDIR
. ../client.bash
not on_master 'echo >/dev/tcp/server/6379'
client set first 7
rejects "redis.extra = 'requirepass \"\"'" 'without the password' has first
rejects 'redis.extra = "dbfilename other.rdb"' 'would not find the data' has first
rejects 'redis = { max_memory = 256, eviction = "allkeys-lru" }' 'without a unit is bytes' has first
rejects 'redis = { extra = "maxmemory 256", eviction = "allkeys-lru" }' 'leaves no memory' has first
rejects 'redis.extra = "min-replicas-to-write 1"' 'refuses writes' has first

# The data follows each change of the persistence, also together with a new password.
PASSWORD=another
secret redis.password $PASSWORD
accepts 'redis = { persistent = false, extra = "appendonly yes", max_memory = "64mb" }'
has first
client set second 7
accepts 'redis.persistent = false'
has second
on_master 'cfshow --fleet' | grep dump.rdb.unused
client set third 7
accepts ''
has third
accepts 'redis.extra = "appendonly yes"'
accepts ''
client set fourth 7
on_master 'cfrun --rollback --exit-status'
has fourth

# A cache does not bring back what was deleted.
accepts 'redis.persistent = false'
client del first
systemctl restart redis-server
client exists first | grep -x 0
second_run

client config set maxmemory 1gb
not cfagent --health
not redis-admin health 2>/tmp/health
grep "runs with maxmemory '1073741824'" /tmp/health
