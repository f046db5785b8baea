# shellcheck shell=bash
# Docker answers.
docker info
