# shellcheck shell=sh
# Installs the package on standard input. $1: deb or rpm, $2: its size, $3: the installed version, or empty.
set -eu
umask 022
export LC_ALL=C DEBIAN_FRONTEND=noninteractive
# needrestart(1) would restart every service that still uses an outdated library.
export NEEDRESTART_SUSPEND=1
new=$(mktemp -d /var/tmp/dsau-install.XXXXXXXX)
trap 'rm -rf "$new"' EXIT
chmod 755 "$new"
file=$new/dsau.$1
cat >"$file"
exec </dev/null
[ "$(wc -c <"$file")" -eq "$2" ] || { echo 'the package arrived truncated' >&2; exit 1; }
if [ "$1" = deb ]; then
    # shellcheck disable=SC2016
    fields=$(dpkg-deb -W --showformat '${Package} ${Version} ${Architecture}' "$file")
    own=$(dpkg --print-architecture)
else
    fields=$(rpm -qp --nosignature --qf '%{NAME} %{VERSION} %{ARCH}' "$file")
    own=$(rpm --eval '%{_arch}')
fi
read -r name version architecture <<END
$fields
END
version=${version%%-*}
[ "$name" = dsau ] || { echo "the package is $name, not dsau" >&2; exit 1; }
[ "$architecture" = "$own" ] || { echo "its architecture is $own, and the package is for $architecture"; exit 94; }
[ "$(printf '%s\n' "$3" "$version" | sort -V | tail -n 1)" != "$3" ] || exit 95
if [ "$1" = deb ]; then
    # A new cloud machine may still be running its first upgrade.
    set -- apt-get install -y -q --no-remove --no-install-recommends --reinstall -o DPkg::Lock::Timeout=300 \
        -o Dpkg::Options::=--force-confold
elif command -v dnf >/dev/null; then
    set -- dnf install -y -q
elif command -v zypper >/dev/null; then
    set -- zypper --non-interactive install --allow-unsigned-rpm
else
    set -- rpm -U
fi
if ! "$@" "$file" >"$new/said" 2>&1; then
    grep -E -m 3 'Depends:|Conflicts:|^E: |[Ee]rror|Problem|nothing provides' "$new/said" | tr -s '\n ' ' ' >&2
    exit 1
fi
rm -rf /opt/dsau/share/installed-by-dsau-setup /opt/.dsau-install
[ "$(/opt/dsau/bin/dsau --version)" = "dsau $version" ] || { echo "dsau $version does not run after its installation" >&2; exit 1; }
