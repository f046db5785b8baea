# shellcheck shell=sh
# shellcheck disable=SC2154 # daemons.sh and installation.sh set R, new and mode
# Installs the package on standard input. $1: deb or rpm, $2: its size, $3: its version.
export DEBIAN_FRONTEND=noninteractive
# needrestart(1) would restart every service that still uses an outdated library.
export NEEDRESTART_SUSPEND=1
file=$new/dsau.$1 version=$3
require_room $(($2 / 1024))
cat >"$file"
exec </dev/null
[ "$(wc -c <"$file")" -eq "$2" ] || { echo 'the package arrived truncated' >&2; exit 1; }
if [ "$mode" != install ]; then
    mkdir "$new/root"
    if [ "$1" = deb ]; then dpkg-deb -x "$file" "$new/root"; else rpm2cpio "$file" | (cd "$new/root" && cpio -id --quiet); fi
    check_policy "$new/root/opt/dsau/bin/dsau" "$new/root/opt/dsau/sbin/cfservd"
    size=$(du -sk "$new/root" | cut -f 1)
    rm -rf "$new/root"
    require_room "$size"
fi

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
install_with() {
    "$@" "$file" >"$new/said" 2>&1 && return
    grep -E -m 3 'Depends:|Conflicts:|^E: |[Ee]rror|Problem|nothing provides' "$new/said" | tr -s '\n ' ' ' >&2
    exit 1
}
replace install_with "$@"
rm -rf "$R/opt/dsau/share/installed-by-dsau-setup" "$R/opt/.dsau-install"
[ "$("$R/opt/dsau/bin/dsau" --version)" = "dsau $version" ] || { echo "dsau $version does not run after its installation" >&2; exit 1; }
