# shellcheck shell=bash
# import_image TAG: makes shop:TAG, a web server whose page is its tag.
import_image() {
    local root
    root=$(mktemp -d)
    install -D /usr/bin/busybox "$root/bin/busybox"
    echo "$1" | install -D -m 644 /dev/stdin "$root/www/index.html"
    mkdir "$root/data"
    tar -c -C "$root" . | docker import -c 'CMD ["/bin/busybox", "httpd", "-f", "-h", "/www"]' - "shop:$1"
}

# On Debian 12, takes the program of Compose from the package of Debian 13.
add_compose() (
    ! docker compose version || exit 0
    cd "$(mktemp -d)" || exit
    chmod 755 .
    mkdir -p lists/partial
    echo 'deb http://deb.debian.org/debian trixie main' >sources.list
    options=(-o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD")
    apt-get "${options[@]}" update
    apt-get "${options[@]}" download docker-compose
    dpkg-deb --extract docker-compose_*.deb .
    install -D -t /usr/local/lib/docker/cli-plugins usr/libexec/docker/cli-plugins/docker-compose
)

# The kernel lets Docker mount /proc only where nothing hides a part of it.
unmask_proc() { findmnt -Rrno TARGET /proc | tail -n +2 | sort -r | xargs -r -n 1 umount; }

# values TAG [PORT]
values() {
    cat <<TOML
[docker.projects.shop]
health = "curl -fsS --noproxy '*' http://127.0.0.1:8080/ | grep '^[0-9]'"
compose = """
services:
  web:
    image: shop:$1
    restart: always
    stop_signal: SIGKILL
    # A host of cftest lacks some of the usual capabilities.
    cap_drop: [ALL]
    ports: ['${2-8080}:80']
    volumes: ['data:/data']
    environment: { TOKEN: '\${TOKEN}' }
volumes: { data: }
"""
TOML
}

serves() { curl -fsS -m 3 --noproxy '*' 127.0.0.1:8080 | grep -x "$1"; }
inside() { docker exec shop-web-1 /bin/busybox "$@"; }
