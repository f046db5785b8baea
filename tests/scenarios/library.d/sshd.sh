# shellcheck shell=bash disable=SC2016,SC2034
# The server keeps its sshd, which the wizard needs.

configure() { must server 'echo PasswordAuthentication yes >/etc/ssh/sshd_config.d/50-cloud-init.conf; systemctl restart ssh'; }

works() { must master 'ssh server true && ssh -o BatchMode=yes nobody@server true 2>&1 | grep -F "denied (publickey)."'; }

changes() {
    rejects 'sshd.max_auth_tries = "many"' 'MaxAuthTries|integer'
    # This passes the validation, but sshd cannot listen.
    rejects 'sshd.ports = [5308]' ssh
    accepts 'sshd = { ports = [2222], allow_groups = ["root"], extra = "Match User root\nSetEnv ROLE=sshd" }'
    must master 'ssh -p 2222 -o HostKeyAlias=server server printenv ROLE && ! ssh server true'
    must server 'sshd -T | grep -x "allowgroups clog"'
    accepts 'sshd.permit_root_login = "no"'
    must master '! ssh server true'
    in_tree 'cfrun --rollback --exit-status server'
    must master 'ssh -p 2222 -o HostKeyAlias=server server true'
    accepts ''
}
