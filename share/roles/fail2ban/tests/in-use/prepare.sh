# shellcheck shell=bash
install_packages fail2ban netbase python3-systemd nftables
touch /var/log/shop.log
printf '%s\n' '[Definition]' 'failregex = wrong password from <ADDR>$' >/etc/fail2ban/filter.d/shop.conf
printf '%s\n' '[DEFAULT]' 'ignoreip = 198.51.100.7' 'bantime = 1h' 'banaction = nftables' '[sshd]' 'backend = systemd' \
    '[shop]' 'enabled = true' 'backend = auto' 'logpath = /var/log/shop.log' 'maxretry = 1' >/etc/fail2ban/jail.local
systemctl restart fail2ban
within 20 fail2ban-client set sshd banip 192.0.2.2
rejects 'fail2ban.takeover = false' jail.local fail2ban-client status shop
