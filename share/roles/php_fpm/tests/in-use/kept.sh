# shellcheck shell=bash source-path=SCRIPTDIR
. ./ask.bash
has_limit old 200M
has_limit pool-shop 200M
