# shellcheck shell=bash source-path=SCRIPTDIR
. ../image.bash
unmask_proc
secret docker.projects.shop.environment.TOKEN two
rejects "$(values 1)" 'opens 8080 to everybody'
accepts "$(values 1 127.0.0.1:8080)"
serves 1
inside ls /data/order
not on_master 'curl -fsS -m 3 --noproxy "*" server:8080'
