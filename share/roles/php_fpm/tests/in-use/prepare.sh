# shellcheck shell=bash source-path=SCRIPTDIR
. ./ask.bash
install_packages php-fpm libfcgi-bin
echo '<?php echo ini_get("memory_limit");' >/srv/limit.php
cd /etc/php/*/fpm || exit
sed -i 's/^memory_limit.*/memory_limit = 512M/' php.ini
printf '%s\n' '[shop]' 'user = www-data' 'listen = /run/php/old.sock' 'pm = static' 'pm.max_children = 1' >pool.d/old.conf
systemctl restart 'php*-fpm.service'

rejects 'php_fpm.takeover = false' 'php.ini' has_limit old 512M
# Even with the consent, two pools of one name are not merged.
rejects '' 'has the pool shop too' has_limit old 512M
sed -i s/shop/old/ pool.d/old.conf
