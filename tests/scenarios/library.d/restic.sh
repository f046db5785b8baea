# shellcheck shell=bash disable=SC2016,SC2034
# Files are restored from a directory that lies within the saved paths, and from the master by sftp.
PACKAGES=(restic jq)
PASSWORD='it'\''s "a" $(long) \ password'

configure() {
    secret restic/password "$PASSWORD"
    secret restic/environment/LAB_TOKEN "$PASSWORD"
    # The machine of the lab may have gigabytes there.
    values <<'TOML'
[restic]
repository = "/srv/the backups"
exclude = ["/usr/local/*", "*.no backup"]
before = ["echo 'a dump' >/var/backups/dump"]
TOML
}

write_letter() { must server "echo $1 | tee /srv/letter '/srv/draft.no backup'"; }

restores() {
    must server "set -e; rm -rf /srv/letter /tmp/restored; restic-host restore latest --target /tmp/restored --include /srv --include /var
        cd /tmp/restored; grep -x $1 srv/letter; grep -x 'a dump' var/backups/dump; ! ls srv | grep backup"
}

works() {
    local text=$RANDOM
    write_letter $text
    must server 'systemctl start restic-backup'
    restores $text
    must server '! runuser -u nobody -- grep -rqs "long" /etc/restic'
}

opens() { must server 'systemctl is-active restic-backup.timer && restic-host snapshots | grep scheduled'; }

changes() {
    rejects 'restic.keep.daily = "many"' 'invalid argument' opens
    rejects 'restic = { repository = "/srv/typo", initialize = false }' 'cannot open the repository' opens
    secret restic/password another-one
    rejects '' 'wrong password' opens
    secret restic/password "$PASSWORD"

    # A failed backup shows on the master, and does not block its correction.
    accepts 'restic.paths = ["/srv", "/missing"]'
    must server '! systemctl start restic-backup'
    in_tree 'cfrun server 2>&1 | grep "the last backup has failed"'

    local remote='restic.repository = "sftp:master:/srv/backups"
        restic.keep = { last = 1, daily = 0, weekly = 0, monthly = 0 }'
    must server 'rm -r "/srv/the backups"'
    accepts "$remote"
    write_letter timer
    accepts "$remote"$'\nrestic.schedule = "*:*:0/20"\nrestic.random_delay = "0"'
    soon 180 master 'ls /srv/backups/server*/snapshots/*'
    accepts "$remote"
    soon 180 server 'systemctl is-active restic-backup | grep -x inactive'
    restores timer
    works
    # The password and the files are enough, and only one snapshot is left.
    must server "RESTIC_PASSWORD=${PASSWORD@Q} restic -r sftp:master:/srv/backups/server.lab.example.com snapshots | grep -x '1 snapshots'"
}
