# shellcheck shell=sh
# Keeps the journal and the saved files of another member's run, a tar archive of $1 bytes on standard input.
set -eu
umask 077
tmp=${DSAU_ROOT:-}/var/opt/dsau/cfengine/tmpdir
new=$tmp/csync_wizard.run.new
mkdir -p "$tmp"
rm -rf "$new"
mkdir "$new"
cat >"$new/all"
[ "$(wc -c <"$new/all")" -eq "$1" ] || { echo 'the files arrived truncated' >&2; exit 1; }
tar -x -f "$new/all" --no-same-owner -C "$new"
rm -f "$new/all"
rm -rf "$tmp/csync_wizard.run"
mv "$new" "$tmp/csync_wizard.run"
