# shellcheck shell=sh
# Prints whether the run $1 is open here, busy, which is open with a wizard at work, or ended.
work=${DSAU_ROOT:-}/var/opt/dsau/cfengine
tmp=$work/tmpdir
if grep -qxF "RUN=$1" "$tmp/csync_wizard.journal" 2>/dev/null &&
    { [ -e "$work/backups/unfinished" ] || grep -qx SWITCHING=1 "$tmp/csync_wizard.journal"; }; then
    flock -n "$tmp/csync_wizard.lock" true && echo open || echo busy
elif grep -qxF "RUN=$1" "$tmp/csync_wizard.run/csync_wizard.journal" 2>/dev/null; then
    echo open
else
    echo ended
fi
