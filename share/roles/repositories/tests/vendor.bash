# shellcheck shell=bash
URL=http://localhost:8000

# Makes a signed repository with the keys 'vendor' and 'stranger'. It also has a higher version of a package of the system.
make_vendor() (
    install_packages apt-utils busybox gpg gpg-agent
    mkdir -p /srv/vendor/dists/stable/main/binary-all
    cd /srv/vendor || exit
    for name in vendor stranger; do
        gpg -q --batch --passphrase '' --quick-generate-key $name ed25519 sign never
        gpg --export --armor $name >/root/$name.asc
    done
    for name in shop-agent sed; do
        printf '%s\n' "Package: $name" 'Version: 99' 'Architecture: all' 'Maintainer: Test <test@example.com>' 'Description: test' |
            install -D -m 644 /dev/stdin /tmp/$name/DEBIAN/control
        dpkg-deb --build /tmp/$name .
    done
    apt-ftparchive packages . >dists/stable/main/binary-all/Packages
    apt-ftparchive -o APT::FTPArchive::Release::Suite=stable -o APT::FTPArchive::Release::Architectures=all \
        -o APT::FTPArchive::Release::Components=main release dists/stable >/tmp/Release
    gpg -q --clearsign -u vendor -o dists/stable/InRelease /tmp/Release
    echo 'Acquire::http::Proxy::localhost "DIRECT";' >/etc/apt/apt.conf.d/99vendor
    serve
)

serve() { systemctl -q is-active vendor || systemd-run -q --unit vendor busybox httpd -f -p 127.0.0.1:8000 -h /srv/vendor; }

# values KEY [PACKAGE]
values() {
    printf '%s\n' '[repositories.sources.vendor]' "url = '$URL'" "suite = 'stable'" "packages = ['${2-shop-*}']" 'key = """' \
        "$(cat "/root/$1.asc")" '"""'
}

candidate() { apt-cache policy "$1" | sed -n 's/ *Candidate: //p'; }
