# shellcheck shell=bash source-path=SCRIPTDIR
. ../vendor.bash
serve
rejects "$(values vendor)" 'another entry in /etc/apt' apt-get --error-on=any update
rm /etc/apt/sources.list.d/vendor.list
accepts "$(values vendor)"
apt-get --error-on=any update
apt-cache policy shop-agent | grep "$URL"

echo "deb [signed-by=/usr/share/keyrings/vendor.asc] $URL stable main" >/etc/apt/sources.list.d/vendor.list
not on_master 'cfrun --from . --exit-status'
rm /etc/apt/sources.list.d/vendor.list
