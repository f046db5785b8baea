# shellcheck shell=sh
# Sourced in mount and PID namespaces of their own, with the agent as $1. Gives them empty package databases and one repository, $repo. What package managers
# write to /etc, /usr, /var and /run ends with the namespace.
control=
sequence=packages
work=$PWD/work
repo=$work/repo
cfagent=$work/cfagent
mkdir "$work"
mount -t tmpfs -o mode=755 tmpfs "$work"
# The build may be below /var, which is hidden next.
touch "$cfagent"
mount --bind "$1" "$cfagent"
for dir in etc usr; do
    mkdir "$work/$dir" "$work/$dir.work"
    mount -t overlay overlay -o "lowerdir=/$dir,upperdir=$work/$dir,workdir=$work/$dir.work" "/$dir"
done
mount -t tmpfs -o mode=755 tmpfs /var
mount -t tmpfs -o mode=755 tmpfs /run
mount -t proc proc /proc
ln -s /run /var/run
mkdir -p "$repo" /var/tmp /var/log /var/lib /var/cache
# The agent reads the marks of packages below its own root.
mkdir -p "$DSAU_ROOT/var/lib" "$DSAU_ROOT/etc"
for dir in /var/lib/apt /var/lib/zypp /etc/zypp; do ln -s "$dir" "$DSAU_ROOT$dir"; done

# agent RULES [OPTION...]
agent() {
    printf 'control:\nactionsequence = ( %s )\nDefaultPkgMgr = ( %s )\n%s\npackages:\n%s\n' "$sequence" "$manager" \
        "$control" "$1" >"$work/policy"
    shift
    status=0
    "$cfagent" -qKI --exit-status -f "$work/policy" "$@" || status=$?
    echo "status $status"
}

# package NAME VERSION [needs|recommends|conflicts OTHER]: adds a package with the release 1 to the repository.
package() {
    case $manager:${3-} in
    dpkg:needs) deb "$1" "$2-1" "Depends: $4" ;;
    dpkg:recommends) deb "$1" "$2-1" "Recommends: $4" ;;
    dpkg:*) deb "$1" "$2-1" "${4:+Conflicts: $4}" ;;
    rpm:needs) rpm_package "$1" "$2" "Requires: $4" ;;
    rpm:recommends) rpm_package "$1" "$2" "Recommends: $4" ;;
    rpm:*) rpm_package "$1" "$2" "${4:+Conflicts: $4}" ;;
    esac
}

index() {
    if [ "$manager" = rpm ]; then
        createrepo_c --quiet --no-database "$repo"
        return
    fi
    for file in "$repo"/*.deb; do
        dpkg-deb --field "$file" | grep .
        printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "${file##*/}" "$(wc -c <"$file")" "$(sha256sum <"$file" | cut -c -64)"
    done >"$repo/Packages"
}

installed() {
    if [ "$manager" = rpm ]; then
        rpm -qa --queryformat '%{NAME}=%{VERSION}\n'
    else
        dpkg-query -W -f '${db:Status-Status} ${Package}=${source:Upstream-Version}\n' | sed -n 's/^installed //p'
    fi | sort | xargs echo installed:
}

# hold FILE: locks a file as apt does, until the process $holder ends.
hold() {
    rm -f "$work/held"
    python3 -c 'import fcntl, sys, time
file = open(sys.argv[1], "w"); fcntl.lockf(file, fcntl.LOCK_EX); open(sys.argv[2], "w"); time.sleep(600)' "$1" "$work/held" &
    # shellcheck disable=SC2034 # for the caller
    holder=$!
    until [ -e "$work/held" ]; do sleep 0.05; done
}

use_apt() {
    manager=dpkg frontend=apt-get
    rm -rf /etc/apt /etc/dpkg/dpkg.cfg.d
    mkdir -p /etc/apt/apt.conf.d /etc/apt/preferences.d /var/lib/dpkg/updates /var/lib/dpkg/info /var/lib/apt/lists/partial \
        /var/cache/apt/archives/partial /var/log/apt
    : >/var/lib/dpkg/status
    # With file:, apt would read the current index instead of its own copy.
    echo "deb [trusted=yes] copy:$repo ./" >/etc/apt/sources.list
    echo 'APT::Sandbox::User "root"; Acquire { Languages "none"; CompressionTypes::Order { "uncompressed"; }; };' >/etc/apt/apt.conf
}

# deb NAME VERSION [FIELD [POSTINST]]: adds a package to the repository.
deb() {
    mkdir -p "$work/$1_$2/DEBIAN"
    printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: root\nDescription: test\n%s\n' "$1" "$2" "${3-}" \
        >"$work/$1_$2/DEBIAN/control"
    if [ -n "${4-}" ]; then
        printf '#!/bin/sh\n%s\n' "$4" >"$work/$1_$2/DEBIAN/postinst"
        chmod 755 "$work/$1_$2/DEBIAN/postinst"
    fi
    dpkg-deb -Znone --build "$work/$1_$2" "$repo/$1_$2.deb" >/dev/null
}

# use_rpm dnf|zypper: leaves only this one of the two.
use_rpm() {
    manager=rpm frontend=$1
    [ "$1" = zypper ] || rm -f /usr/bin/zypper
    rm -rf /etc/yum.repos.d /etc/zypp/repos.d
    mkdir -p /etc/yum.repos.d /etc/zypp/repos.d /etc/rpm /etc/dnf/vars
    echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros.dbpath
    echo 1 >/etc/dnf/vars/releasever
    printf '[main]\nbest=False\nplugins=False\n' >/etc/dnf/dnf.conf
    printf '[test]\nname=test\nbaseurl=file://%s\ngpgcheck=0\nautorefresh=0\n' "$repo" |
        tee /etc/zypp/repos.d/test.repo >/etc/yum.repos.d/test.repo
    rpm --initdb
}

# rpm_package NAME VERSION [TAG [FILES]]: adds a package to the repository.
rpm_package() {
    printf 'Name: %s\nVersion: %s\nRelease: 1\nSummary: test\nLicense: MIT\nBuildArch: noarch\n%s\n%%description\n%%files\n%s\n' \
        "$1" "$2" "${3-}" "${4-}" >"$work/spec"
    rpmbuild --quiet -bb --define "_topdir $work/build" --define "_rpmdir $repo" "$work/spec" >/dev/null 2>&1
}

# configured_package NAME: adds a package whose configuration files, main.conf and same.conf in /etc/NAME, contain "default".
configured_package() {
    mkdir -p "$work/$1_1/etc/$1" "$work/$1_1/DEBIAN"
    for file in "/etc/$1/main.conf" "/etc/$1/same.conf"; do
        echo default >"$work/$1_1$file"
        echo "$file" >>"$work/$1_1/DEBIAN/conffiles"
    done
    if [ "$manager" = rpm ]; then
        rpm_package "$1" 1 '' "%config(noreplace) /etc/$1/*
%install
cp -r $work/$1_1/etc %{buildroot}"
    else
        deb "$1" 1
    fi
}

# Enables this plugin of dnf, and no other.
use_versionlock() {
    sed -i /plugins=False/d /etc/dnf/dnf.conf
    cp -r /opt/dsau-dnf-plugins/etc /opt/dsau-dnf-plugins/usr /
    find /usr/lib/python3*/*/dnf-plugins -name '*.py' ! -name versionlock.py -delete
}

# Upgrades all packages, as an administrator would.
upgrade() {
    case $frontend in
    zypper) zypper -n update ;;
    *) "$frontend" -y upgrade ;;
    esac >/dev/null 2>&1
}

# autoremove NAME: removes a package and the dependencies that nothing else needs.
autoremove() {
    case $frontend in
    zypper) zypper -n remove --clean-deps "$1" ;;
    *) "$frontend" -y autoremove "$1" ;;
    esac >/dev/null 2>&1
}

# Puts dnf5 in the place of dnf, with the libraries that tests/install-dnf5 has unpacked.
use_dnf5() {
    use_rpm dnf
    frontend=dnf5 top=/opt/dsau-dnf5 libraries=/opt/dsau-dnf5/usr/lib/$(uname -m)-linux-gnu
    cp -r $top/usr/share/dnf5 /usr/share
    printf '#!/bin/sh\nDNF5_PLUGINS_DIR=%s RPM_CONFIGDIR=%s exec %s --library-path %s %s "$@"\n' "$libraries/dnf5/plugins" \
        $top/usr/lib/rpm "$(echo "$libraries"/ld-linux*)" "$libraries:$libraries/systemd" $top/usr/bin/dnf5 >/usr/bin/dnf5
    chmod 755 /usr/bin/dnf5
    ln -sf dnf5 /usr/bin/dnf
}

# Runs the package manager, and prints its output only if it fails.
quietly() { "$frontend" "$@" >"$work/output" 2>&1 </dev/null || cat "$work/output"; }

refresh() {
    case $frontend in
    apt-get) quietly update ;;
    zypper) quietly -n refresh ;;
    *) quietly --refresh makecache ;;
    esac
}

install_now() { quietly install -y "$@"; }

# lock_version NAME
lock_version() {
    case $frontend in
    apt-get) apt-mark hold "$1" >/dev/null ;;
    zypper) quietly addlock "$1" ;;
    dnf) use_versionlock && quietly versionlock add "$1" ;;
    dnf5) quietly versionlock add "$1" ;;
    esac
}

# Adds a source that nobody serves, and that dnf would skip.
add_dead_source() {
    if [ "$manager" = dpkg ]; then
        echo 'deb [trusted=yes] http://127.0.0.1:9/ ./' >>/etc/apt/sources.list
        echo 'Acquire::Retries 0; Acquire::http::Proxy::127.0.0.1 DIRECT;' >>/etc/apt/apt.conf
        return
    fi
    printf '[dead]\nname=dead\nbaseurl=file:///nonexistent\ngpgcheck=0\nskip_if_unavailable=1\n' |
        tee /etc/zypp/repos.d/dead.repo >/etc/yum.repos.d/dead.repo
}
