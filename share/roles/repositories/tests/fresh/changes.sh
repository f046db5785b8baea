# shellcheck shell=bash source-path=SCRIPTDIR
. ../vendor.bash
make_vendor
has_no_source() { not grep -r "$URL" /etc/apt/sources.list.d; }

rejects "$(values stranger)" 'NO_PUBKEY|Missing key' has_no_source
rejects "$(values vendor shop-agnet)" 'has no package shop-agnet' has_no_source
rejects "$(values vendor | sed s/stable/unknown/)" 'Release file|404' has_no_source
rejects "$(values vendor; echo 'components = ["main", "contirb"]')" "component .contirb" has_no_source

# One push adds the repository and installs its package. That of the system stays.
rules 'packages: any:: shop-agent action=install'
accepts "$(values vendor)"
dpkg-query -W shop-agent | grep 99
[ "$(candidate sed)" != 99 ]
second_run

gpg --export --armor vendor stranger >/root/both.asc
accepts "$(values both sed)"
[ "$(candidate sed)" = 99 ]
apt-cache policy shop-agent | grep ' 99 100$'
rejects "$(values stranger)" 'NO_PUBKEY|Missing key' apt-get --error-on=any update

accepts ''
has_no_source
not grep -r localhost /etc/apt/preferences.d
second_run
