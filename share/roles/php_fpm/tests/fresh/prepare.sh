# shellcheck shell=bash disable=SC1003,SC2016
secret php_fpm.pools.shop.environment.TOKEN 'it'\''s "a" \ ${HOME}; $x \" end\'
for release in 1 2; do
    mkdir -p /opt/shop.$release/public/uploads
    echo "<?php return $release;" >/opt/shop.$release/version.php
    echo "<?php usleep(20000); echo $release, require __DIR__ . '/../version.php';" >/opt/shop.$release/public/index.php
done
ln -s shop.1 /opt/shop
cd /opt/shop/public || exit
echo '<?php echo eval("return $_GET[code];");' | tee show.php uploads/show.php
echo private >.env
