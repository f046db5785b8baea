# shellcheck shell=sh
echo dsau-step >&2
