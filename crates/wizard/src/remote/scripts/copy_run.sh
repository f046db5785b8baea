# shellcheck shell=sh
# Keeps the journal and the saved files of another member's run, a bundle of $1 bytes on standard input.
set -eu
umask 077
tmp=${DSAU_ROOT:-}/var/opt/dsau/cfengine/tmpdir
new=$tmp/csync_wizard.run.new
mkdir -p "$tmp"
rm -rf "$new"
mkdir "$new"
unpack "$1" "$new"
rm -rf "$tmp/csync_wizard.run"
mv "$new" "$tmp/csync_wizard.run"
