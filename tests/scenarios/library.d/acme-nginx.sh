# shellcheck shell=bash disable=SC2034
# The test of acme.sh behind nginx, which redirects HTTP, and behind the firewall.
# shellcheck source=tests/scenarios/library.d/acme.sh
. "${BASH_SOURCE[0]%/*}/acme.sh"
ROLES=(acme nftables nginx)
PACKAGES+=(nftables nginx nginx-common)

configure_server() {
    cat <<TOML
nftables.open.web.tcp = [80, 443]
nginx.vhosts.shop = { name = "$DOMAIN", certificate = "/etc/ssl/acme/shop/fullchain.pem", key = "/etc/ssl/acme/shop/key.pem" }
TOML
}
