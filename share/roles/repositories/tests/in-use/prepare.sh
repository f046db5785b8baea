# shellcheck shell=bash source-path=SCRIPTDIR
. ../vendor.bash
make_vendor
install -m 644 /root/vendor.asc /usr/share/keyrings
echo "deb [signed-by=/usr/share/keyrings/vendor.asc] $URL stable main" >/etc/apt/sources.list.d/vendor.list
install_packages shop-agent
