# shellcheck shell=bash disable=SC2119
. ../client.bash
logs_in
not offers_passwords

rejects 'sshd.passwords = "disabled"' 'log in with a password' not offers_passwords
rejects 'sshd.allow_groups = ["adm"]' 'no account could log in' logs_in
rejects 'sshd.permit_root_login = "No"' 'root \(PermitRootLogin\)' logs_in
rejects 'sshd.extra = "MaxAuthTries 3"' 'the role sets 4 first' logs_in
# This passes the validation, but sshd cannot listen on the second port.
rejects 'sshd.ports = [22, 5308]' 'does not listen on port 5308' logs_in

accepts 'sshd = { ports = [2222], allow_groups = ["root"], extra = "Match User root\nSetEnv ROLE=sshd" }'
on_master 'ssh -n -p 2222 -o HostKeyAlias=server server printenv ROLE'
not logs_in
accepts ''

# A file that was made on the host must not override the role, whether it is still there or only the daemon remembers it.
early=/etc/ssh/sshd_config.d/00-early.conf
echo 'PasswordAuthentication yes' >$early
systemctl reload ssh
within 10 offers_passwords
reports "PasswordAuthentication yes instead of no.*$early"
rm $early
reports "offers the method 'password'"

# A file of the site may.
golden $early <<<'PasswordAuthentication yes'
accepts ''
offers_passwords
