# shellcheck shell=bash
promtool query instant http://127.0.0.1:9090 'max_over_time(up{job="old"}[1d])' | grep '=> 1'
amtool silence query | grep kept
