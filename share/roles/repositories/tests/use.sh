# shellcheck shell=bash
# apt can read its sources and preferences.
apt-cache policy >/dev/null
