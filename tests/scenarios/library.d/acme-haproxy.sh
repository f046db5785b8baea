# shellcheck shell=bash disable=SC2034
# The test of acme.sh behind HAProxy, which redirects HTTP.
# shellcheck source=tests/scenarios/library.d/acme.sh
. "${BASH_SOURCE[0]%/*}/acme.sh"
ROLES=(acme haproxy)
PACKAGES+=(haproxy)

configure_server() { echo 'haproxy.certificates = ["/etc/ssl/acme/shop/combined.pem"]'; }
