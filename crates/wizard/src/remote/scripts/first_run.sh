# shellcheck shell=sh
# Runs cfagent once; if $1 is "no-run", only tries to fetch. Prints the JSON lines of failed promises and of existing files that changed.
set -eu
agent=${DSAU_ROOT:-}/opt/dsau/sbin/cfagent
said=${DSAU_ROOT:-}/var/opt/dsau/cfengine/.first_run.$$
trap 'rm -f "$said" "$said.json"' EXIT
(umask 077; : >"$said"; : >"$said.json")
last_run() { "$agent" --history --json </dev/null 2>/dev/null | tail -n 1; }
before=$(last_run)
if [ "$1" = no-run ]; then set -- --update-only --dry-run; else set --; fi
status=0
# Into files: a daemon that kept our pipe open would keep ssh waiting.
"$agent" --no-lock --no-splay --json "$@" </dev/null >"$said.json" 2>"$said" || status=93
grep '"outcome":"failed"' "$said.json" | head -n 100
[ "$(last_run)" = "$before" ] || "$agent" --history last --json </dev/null | grep -v '"what":\["created"\]' | head -n 1000
cat "$said" >&2
exit $status
