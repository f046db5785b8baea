# shellcheck shell=bash disable=SC2016,SC2034
# Two local repositories, one of them labelled as Debian's security archive, offer new versions of three installed packages.
PACKAGES=(unattended-upgrades)

configure() {
    values <<<'unattended_upgrades.exclude = ["lab-excl"]'
    must server 'install /dev/stdin /root/publish' <<'SCRIPT'
#!/bin/bash -e
# publish VERSION
build() {
    mkdir -p /tmp/package/DEBIAN "/srv/$1"
    printf '%s\n' "Package: $2" "Version: $3" 'Architecture: all' 'Maintainer: lab' 'Description: test' >/tmp/package/DEBIAN/control
    dpkg-deb -b /tmp/package "/srv/$1/$2.deb"
}
index() {
    cd "/srv/$1"
    rm -f Release
    apt-ftparchive packages . >Packages
    { printf '%s\n' "${@:2}"; apt-ftparchive release .; } >/tmp/Release
    mv /tmp/Release .
    echo "deb [trusted=yes] copy:/srv/$1 ./" >"/etc/apt/sources.list.d/$1.list"
}
. /etc/os-release
build security lab-fixed "$1"
build security lab-excluded "$1"
build vendor lab-vendor "$1"
index security 'Origin: Debian' 'Label: Debian-Security' "Codename: $VERSION_CODENAME-security"
index vendor 'Origin: Vendor'
SCRIPT
    must server '/root/publish 1 && dpkg -i /srv/*/*.deb'
}

has_version() { echo "dpkg-query -W -f '\${Version}' $1 | grep -x $2"; }

works() {
    local version=$EPOCHSECONDS
    must server "/root/publish $version && systemctl start apt-daily && systemctl start apt-daily-upgrade"
    must server "$(has_version lab-fixed "$version") && $(has_version lab-excluded 1) && ! $(has_version lab-vendor "$version")"
}

is_scheduled() { must server 'apt-config dump >/dev/null && systemctl show -p NextElapseUSecRealtime apt-daily-upgrade.timer | grep " 06:"'; }

changes() {
    rejects 'unattended_upgrades.extra = "no semicolon"' 'Syntax error' is_scheduled
    rejects 'unattended_upgrades.exclude = ["*-dev"]' 'invalid Package-Blacklist' is_scheduled
    rejects 'unattended_upgrades.origins = ["Vendor"]' 'invalid Origins-Pattern' is_scheduled
    rejects 'unattended_upgrades.schedule = "often"' apt-daily-upgrade.timer is_scheduled
    accepts 'unattended_upgrades = { origins = ["origin=Vendor"], schedule = "*:*:0/20", random_delay = "0" }'
    soon 180 server "! $(has_version lab-vendor 1)"
    accepts ''
    soon 180 server 'systemctl is-active apt-daily-upgrade | grep -x inactive'
}
