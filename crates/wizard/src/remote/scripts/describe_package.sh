# shellcheck shell=sh
# Prints the name, version and architecture of the package on standard input. $1: deb or rpm.
set -eu
file=$(mktemp)
trap 'rm -f "$file"' EXIT
cat >"$file"
if [ "$1" = deb ]; then
    # shellcheck disable=SC2016
    dpkg-deb -W --showformat '${Package} ${Version} ${Architecture}\n' "$file"
else
    rpm -qp --nosignature --qf '%{NAME} %{VERSION} %{ARCH}\n' "$file"
fi
