# shellcheck shell=sh
# Gives a host all that makes a reboot delicate, for maintenance.rs.
cd /etc/systemd/system || exit

# A service whose program is replaced while it runs.
cp /bin/sleep /usr/bin/app
printf '[Service]\nExecStart=/usr/bin/app 7777\nType=exec\n[Install]\nWantedBy=multi-user.target\n' >app.service
systemctl enable --now app
cp /bin/sleep /usr/bin/app.new
mv /usr/bin/app.new /usr/bin/app

# A mount and a socket that do not return, and a job that fails after the next boot.
mkdir /srv/data
mount -t tmpfs data /srv/data
touch /run/ready
printf '[Unit]\nConditionPathExists=/run/ready\n[Socket]\nListenStream=/run/app.sock\nService=job.service\n[Install]\nWantedBy=sockets.target\n' >app.socket
printf '[Service]\nType=oneshot\nExecStart=/bin/false\n' >job.service
printf '[Timer]\nOnStartupSec=1\nAccuracySec=1ms\n[Install]\nWantedBy=timers.target\n' >job.timer
systemctl enable --now app.socket
systemctl enable job.timer

# A service that crashes again and again after the next boot, too slowly for the start limit.
printf '[Service]\nExecStart=/bin/sh -c "test -e /run/ready && exec sleep 7777; test -e /run/crashed && sleep 4; touch /run/crashed; exit 1"
Restart=always\n[Install]\nWantedBy=multi-user.target\n' >loop.service
systemctl enable --now loop

# A backup with a mount of its own, which ends when the test allows it.
mkdir /srv/snapshot
mount -t tmpfs snapshot /srv/snapshot
systemd-run systemd-inhibit --what=shutdown --why=backup \
    sh -c 'until [ -e /root/go ]; do sleep 0.1; done; umount /srv/snapshot; touch /root/saved'
