# shellcheck shell=sh
# Forgets the run $1, which has ended or was recovered elsewhere.
set -eu
work=${DSAU_ROOT:-}/var/opt/dsau/cfengine
tmp=$work/tmpdir
if grep -qxF "RUN=$1" "$tmp/csync_wizard.run/csync_wizard.journal" 2>/dev/null; then
    rm -rf "$tmp/csync_wizard.run"
fi
if grep -qxF "RUN=$1" "$tmp/csync_wizard.journal" 2>/dev/null; then
    rm -f "$work/backups/unfinished" "$tmp/csync_wizard.journal"
fi
