# Made with 'make rpm' from one staging truth, the project's 'make install'. The units' scriptlets are written out: the macros
# that other specs use differ between distributions, and would start on an upgrade what the administrator has stopped.
%global debug_package %{nil}
%global __strip /bin/true
# The scripts of roles run on other hosts.
%global __requires_exclude_from ^/opt/dsau/share/
%global __brp_mangle_shebangs_exclude_from ^/opt/dsau/share/
%{!?profile: %global profile dist}
%{!?_unitdir: %global _unitdir /usr/lib/systemd/system}

Name:           dsau
Version:        %{dsau_version}
Release:        %{?dsau_release}%{!?dsau_release:1}
Summary:        Keep many machines the same, and act on all of them
# With the crates that are linked in, which /opt/dsau/share/NOTICES lists.
License:        (MIT OR Apache-2.0) AND Apache-2.0 AND BSD-3-Clause AND ISC AND MIT AND Unicode-3.0
Group:          System/Management
Packager:       The dsau developers
Recommends:     openssh-clients, dbus, /usr/bin/ps
Suggests:       age, bzip2, curl, dsau-spellings, git-core, net-snmp-utils, podman, rsyslog, xz, zstd

%description
The Distributed Systems Administration Utilities are small tools with which
one administrator keeps many machines the same from one master, runs and
copies anything across all of them, and sets both up with a wizard.

csync: cfagent pulls policy and files from the master's cfservd and makes the
machine so; cfrun says "now", cfexecd says "every hour", csync_wizard sets it
all up. The policy language is that of cfengine 2.

Fan-out: cexec, ccp, cps, ckill, cuptime and cwall act on many hosts over ssh;
chosts and ccollate are the filters between them, csshsetup makes the trust.

Logs: clogd collects the journals and text logs of all hosts over ssh, clog
searches and follows them, clog_wizard sets it up.

%package spellings
Summary:        Names of other tools for dsau: pdsh, dshbak, clush, nodeset
Group:          System/Management
BuildArch:      noarch
Requires:       dsau >= %{version}
Conflicts:      pdsh, clustershell

%description spellings
The fan-out tools of dsau answer to the names pdsh, pdcp, rpdcp, dshbak, clush,
clubak, nodeset and cluset, with the options of these. This package puts the
names into the search path; without it they stand in /opt/dsau/lib/spellings.

%install
# Needs mandoc. It is not a BuildRequires, because rpmbuild cannot see the packages of a Debian build machine.
make -C %{dsau_source} install DESTDIR=%{buildroot} PROFILE=%{profile} ZSHDIR=/usr/share/zsh/site-functions
gzip -9nf %{buildroot}/usr/share/man/man*/*
(cd %{buildroot} && find usr/bin usr/sbin usr/share/man -type l -o -path 'usr/share/man/*' -type f; find usr/share -path '*/snmp/*' -type f) | sed 's,^,/,' >names
(cd %{buildroot} && find opt/dsau/lib/spellings -type l) | sed 's,.*/\(.*\),/usr/bin/\1\n/usr/share/man/man1/\1.1.gz,' >spellings
for name in %{buildroot}/opt/dsau/lib/spellings/*; do
    name=${name##*/}
    ln -s ../../opt/dsau/lib/spellings/$name %{buildroot}/usr/bin/$name
    ln -s ../man7/spellings.7.gz %{buildroot}/usr/share/man/man1/$name.1.gz
done
install -d %{buildroot}/usr/share/doc/dsau %{buildroot}/usr/share/licenses/dsau
install -m 644 %{dsau_source}/README.md %{dsau_source}/CHANGELOG.md %{buildroot}/usr/share/doc/dsau
install -m 644 %{dsau_source}/LICENSE-MIT %{dsau_source}/LICENSE-APACHE %{buildroot}/usr/share/licenses/dsau

%post
# An installation enables by the preset; later the administrator's word counts, so nothing is enabled or started again.
# What runs gets its new program; what was stopped stays stopped. To replace an installation by 'dsau setup' is an upgrade.
if [ -e /opt/dsau/share/installed-by-dsau-setup ]; then
    rm -f /opt/dsau/share/installed-by-dsau-setup || :
    set -- 2
fi
/opt/dsau/libexec/selinux_labels install || :
if [ -x /usr/bin/systemd-tmpfiles ]; then
    systemd-tmpfiles --create dsau.conf >/dev/null 2>&1 || :
fi
# The user without rights that cfservd wants; where it cannot be made that takes nobody.
if [ -x /usr/bin/systemd-sysusers ]; then
    systemd-sysusers dsau.conf >/dev/null 2>&1 || :
fi
# The manuals say /sbin/init.d, and not everywhere is /sbin a link to /usr/sbin.
if [ -d /sbin ] && [ ! -e /sbin/init.d ]; then
    ln -sfn ../usr/sbin/init.d /sbin/init.d || :
fi
if [ "$1" -eq 1 ] && [ -x /usr/bin/systemctl ]; then
    systemctl --no-reload preset cfservd.service cfexecd.service cfexecd.timer cmcluster.service >/dev/null 2>&1 || :
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload >/dev/null 2>&1 || :
fi
for name in cfservd cfexecd; do
    "/usr/sbin/init.d/$name" configured || continue
    if [ -d /run/systemd/system ]; then
        if [ "$1" -eq 1 ]; then verb=start; else verb=try-restart; fi
        systemctl "$verb" "$name.service" >/dev/null 2>&1 || :
    elif [ "$1" -eq 1 ]; then
        "/usr/sbin/init.d/$name" start || :
    elif "/usr/sbin/init.d/$name" status >/dev/null 2>&1; then
        "/usr/sbin/init.d/$name" restart || :
    fi
done
# clog_wizard enables these units; they need systemd.
for name in clog_tail clogd; do
    if [ -d /run/systemd/system ] && /usr/sbin/init.d/clog configured "$name"; then
        if [ "$1" -eq 1 ]; then verb="enable --now"; else verb=try-restart; fi
        systemctl $verb "$name.service" >/dev/null 2>&1 || :
    fi
done
exit 0

%preun
# $1 is 0 where the package goes, and is not replaced by another version.
if [ "$1" -eq 0 ]; then
    # A package of the cluster cannot be halted without these programs, and would start nowhere else.
    if [ -e /etc/cmcluster/cmclconfig ] && pgrep --ns $$ --nslist pid -u root -x pacemakerd >/dev/null && ! /opt/dsau/sbin/cmhaltnode -f; then
        echo "dsau was not removed: this cluster node did not halt; see above." >&2
        exit 1
    fi
    # Nothing would permit the units of the cluster to start.
    /opt/dsau/sbin/cmserviced unguard || :
    /opt/dsau/libexec/selinux_labels remove || :
    if [ -d /run/systemd/system ]; then
        systemctl --no-reload disable --now clogd.service clog_tail.service cmcluster.service cfexecd.timer cfexecd.service cfservd.service >/dev/null 2>&1 || :
    else
        for name in cmcluster cfexecd cfservd; do
            "/usr/sbin/init.d/$name" stop || :
        done
        if [ -x /usr/bin/systemctl ]; then
            systemctl --no-reload disable cmcluster.service cfexecd.timer cfexecd.service cfservd.service >/dev/null 2>&1 || :
        fi
    fi
fi
exit 0

%postun
if [ "$1" -eq 0 ] && [ -L /sbin/init.d ] && [ ! -e /sbin/init.d ]; then
    rm -f /sbin/init.d || :
fi
# Keys, policies and what the machine remembers stay: rpm knows no purge, so nothing of them is ever removed.
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload >/dev/null 2>&1 || :
fi
exit 0

%files -f names
%defattr(-,root,root,-)
%dir /opt/dsau
/opt/dsau/bin
/opt/dsau/sbin
/opt/dsau/lib
/opt/dsau/libexec
/opt/dsau/share
/opt/dsau/doc
%config(noreplace) /etc/cmcluster.conf
%dir /etc/cmcluster
/etc/cmcluster/scripts
%dir /etc/rc.config.d
%config(noreplace) /etc/rc.config.d/cfservd
%config(noreplace) /etc/rc.config.d/cfexecd
%config(noreplace) /etc/rc.config.d/clog
%config(noreplace) /etc/rc.config.d/cmcluster
%config(noreplace) /etc/logrotate.d/dsau
%config(noreplace) /etc/bash_completion.d/dsau
%dir /usr/sbin/init.d
/usr/sbin/init.d/cfservd
/usr/sbin/init.d/cfexecd
/usr/sbin/init.d/clog
/usr/sbin/init.d/cmcluster
%dir /usr/lib/ocf
%dir /usr/lib/ocf/resource.d
/usr/lib/ocf/resource.d/dsau
/usr/lib/systemd/system/*
/usr/lib/systemd/system-preset/50-dsau.preset
/usr/lib/tmpfiles.d/dsau.conf
/usr/lib/sysusers.d/dsau.conf
/usr/share/bash-completion/completions/*
/usr/share/zsh/site-functions/*
/usr/share/fish/vendor_completions.d/*
%doc /usr/share/doc/dsau
%license /usr/share/licenses/dsau
%dir /var/opt/dsau
%dir /var/opt/dsau/cfengine
%dir /var/opt/dsau/cfengine/inputs
/var/opt/dsau/cfengine/bin
%attr(700,root,root) %dir /var/opt/dsau/cfengine/ppkeys
%attr(700,root,root) %dir /var/opt/dsau/cfengine/outputs
%attr(700,root,root) %dir /var/opt/dsau/cfengine/state

%files spellings -f spellings
%defattr(-,root,root,-)

%changelog
* Sat Jan 09 2027 The dsau developers - 0.9.0-1
- One release on all machines, and one command to upgrade them. Read /usr/share/doc/dsau/CHANGELOG.md.

* Fri Jan 08 2027 The dsau developers - 0.8.0-1
- Hosts that need only ssh, more roles, arm64. Read /usr/share/doc/dsau/CHANGELOG.md.

* Mon Jan 04 2027 The dsau developers - 0.7.0-1
- cftest, cfrole, built releases. Read /usr/share/doc/dsau/CHANGELOG.md.

* Sat Jan 02 2027 The dsau developers - 0.6.0-1
- Roles, downloads, draining. Read /usr/share/doc/dsau/CHANGELOG.md.

* Thu Dec 31 2026 The dsau developers - 0.5.0-1
- Strict sites, git deployment, patch day. Read /usr/share/doc/dsau/CHANGELOG.md.

* Wed Dec 30 2026 The dsau developers - 0.4.0-1
- Exact rollbacks and proven rollouts. Read /usr/share/doc/dsau/CHANGELOG.md.

* Fri Dec 25 2026 The dsau developers - 0.3.0-1
- Staging, services, modular packages, logging. Read /usr/share/doc/dsau/CHANGELOG.md.

* Fri Dec 18 2026 The dsau developers - 0.2.0-1
- Clusters: the cm commands. What else is new: /usr/share/doc/dsau/CHANGELOG.md.

* Sat Nov 21 2026 The dsau developers - 0.1.0-1
- The first version. What is in it: /usr/share/doc/dsau/CHANGELOG.md.
