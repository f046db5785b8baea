# shellcheck shell=sh
# shellcheck disable=SC2154 # daemons.sh sets R and work
# Fails if a daemon still runs a replaced program. Otherwise makes a dry run, and prints its failures to fetch as JSON, the pieces of its
# report after the word "report", and "differs yes" if a run would change something.
for pause in 1 2 4 8 16 0; do
    # A relay takes a moment to end, and the master to log in again.
    left=$(replaced_daemons)
    said=$(DSAU_PUSHED=report "$R/opt/dsau/sbin/cfagent" --dry-run --no-splay --no-preconf --keep-newer --json </dev/null 2>/dev/null)
    failures=$(printf '%s\n' "$said" | grep '"phase":"update"' | grep '"outcome":"failed"')
    [ -n "$left$failures" ] || break
    sleep $pause
done
[ -z "$left" ] || { echo "${left%% *} still runs the replaced program" >&2; exit 1; }
printf '%s\n' "$failures"
printf '%s\n' "$said" | grep '^report '
case $said in *'"outcome":"repaired"'*) echo 'differs yes' ;; esac
