# shellcheck shell=bash disable=SC2016,SC2034
PACKAGES=(sudo)
LOGIN='ssh -i /root/ann -o IdentitiesOnly=yes -o BatchMode=yes ann@server'

configure() {
    must master 'ssh-keygen -q -t ed25519 -N "" -f /root/ann'
    values <<<"admins.users.ann = { uid = 70001, state = 'present', keys = ['$(on master cat /root/ann.pub)'] }"
}

works() { must master "$LOGIN sudo id -u | grep -x 0"; }

changes() {
    rejects 'admins.extra = "%admins ALL ALL"' 'syntax error'
    accepts 'admins = { groups = ["adm"], sudo_password = true }'
    must master "$LOGIN id -Gn | grep -w adm && $LOGIN sudo -n true 2>&1 | grep 'password is required'"
    accepts 'admins.users.ann.state = "locked"'
    must master "! $LOGIN true"
    accepts ''
}
