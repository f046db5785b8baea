#!/bin/sh
# system.sh PROXY [master]: turns a container of a distribution into a machine that boots with systemd and has sshd. The master also gets
# the programs that cfrun and the tests need. Hosts do not, so that a role which relies on one without installing it fails here too.
set -eu
proxy=http://$1
kind=${2-host}

# Only the package managers are told of the proxy.
if [ -d /etc/apt/apt.conf.d ]; then
    # The proxy takes one request on each connection.
    printf '%s\n' "Acquire::http::Proxy \"$proxy\";" "Acquire::https::Proxy \"$proxy\";" 'Acquire::http::Pipeline-Depth "0";' \
        >/etc/apt/apt.conf.d/zz-cftest
    echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/cftest
fi
if [ -f /etc/dnf/dnf.conf ]; then
    sed -i -e '/^proxy *=/d' -e "/^\[main\]/a proxy=$proxy" /etc/dnf/dnf.conf
fi
printf '%s\n' '[global]' "proxy = $proxy" >/etc/pip.conf
for file in /etc/npmrc /usr/etc/npmrc /usr/local/etc/npmrc; do
    mkdir -p "${file%/*}"
    printf '%s\n' "proxy=$proxy" "https-proxy=$proxy" >"$file"
done

if command -v apt-get >/dev/null; then
    packages='systemd systemd-sysv libpam-systemd dbus openssh-server procps iproute2 ca-certificates'
    [ "$kind" = host ] || packages="$packages age curl openssl"
    # shellcheck disable=SC2086 # a list
    if [ "$(dpkg-query -W -f '${db:Status-Status}\n' $packages 2>&1 | sort -u)" != installed ]; then
        apt-get -q -o APT::Update::Error-Mode=any update
        DEBIAN_FRONTEND=noninteractive apt-get -q -y --no-install-recommends install $packages
    fi
    # Images for applications keep packages from starting their services, and from keeping their caches. Machines do not.
    rm -f /usr/sbin/policy-rc.d /etc/apt/apt.conf.d/docker-*
    apt-get clean
elif command -v dnf >/dev/null; then
    dnf -y install systemd dbus openssh-server openssh-clients procps-ng iproute findutils diffutils tar hostname
    [ "$kind" = host ] || dnf -y install age openssl || { dnf -y install epel-release && dnf -y install age openssl; }
    systemctl enable sshd
    # The mode is 000 there. Where the machine confines unix_chkpwd with AppArmor, PAM could not read the file.
    chmod u+r /etc/shadow
fi

programs='bash tar find systemctl sshd'
[ "$kind" = host ] || programs="$programs ssh age"
for program in $programs; do
    command -v "$program" >/dev/null || { echo "the image lacks $program, and has neither apt-get nor dnf to install it" >&2; exit 1; }
done

# These belong to the machine that runs the container.
systemctl mask console-getty.service getty.target systemd-binfmt.service proc-sys-fs-binfmt_misc.automount sys-kernel-config.mount \
    sys-kernel-debug.mount sys-kernel-tracing.mount sys-fs-fuse-connections.mount systemd-journald-audit.socket \
    systemd-udevd.service systemd-udev-trigger.service systemd-modules-load.service systemd-firstboot.service

# Each container makes its own.
rm -f /etc/ssh/ssh_host_* /var/lib/dbus/machine-id
: >/etc/machine-id
