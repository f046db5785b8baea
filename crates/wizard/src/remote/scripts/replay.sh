# shellcheck shell=sh
# Has the wizard of this system do what the answers on standard input say, with the options $@.
set -eu
umask 077
R=${DSAU_ROOT:-}
file=$R/var/opt/dsau/cfengine/tmpdir/.answers.$$
trap 'rm -f "$file"' EXIT
mkdir -p "${file%/*}"
cat >"$file"
"$R/opt/dsau/sbin/csync_wizard" "$@" -f "$file" </dev/null 2>&1
