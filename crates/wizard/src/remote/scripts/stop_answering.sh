# shellcheck shell=sh
# Ends the process with which probe_master.sh has answered probes, and waits until its port is free.
file=/var/opt/dsau/cfengine/cflink-answer.pid
pid=$(cat "$file" 2>/dev/null)
is_running() { [ "$(tr '\0' ' ' <"/proc/${pid:-none}/cmdline")" = '/opt/dsau/sbin/cflink --answer ' ]; } 2>/dev/null
while is_running && kill -KILL "$pid"; do sleep 0.05; done
rm -f "$file"
