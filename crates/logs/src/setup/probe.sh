# shellcheck shell=sh
# Prints what tells this machine and its installation from others, and its text logs. It changes nothing, and needs no dsau.
PATH=$PATH:/usr/sbin
echo
sshd -T 2>/dev/null | sed -n 's/^hostkey //Ip' | while read -r file; do ssh-keygen -y -P '' -f "$file"; done
cat /etc/ssh/ssh_host_*_key.pub
echo "machine $(cat /etc/machine-id)"
echo "boot $(tr -d - </proc/sys/kernel/random/boot_id)"
echo "name $(uname -n)"
journalctl --quiet --merge --field=_BOOT_ID | sed 's/^/logged /'
for journal in /var/log/journal/*; do echo "journal ${journal##*/}"; done
echo "begins $(journalctl --quiet --merge --output=short-unix | sed 's/\..*//; q')"
[ -e /var/opt/dsau/clog/spool/sent ] || echo unread
sed 's/^/setting /' /etc/rc.config.d/clog
exit 0
