<?php
$password = trim(file_get_contents('/run/secrets/password'));
$db = pg_connect("host=db user=postgres password=$password") or throw new Exception('no database');
if (isset($_POST['item'])) {
    pg_query_params($db, 'insert into orders values ($1)', [$_POST['item']]);
    file_put_contents('/var/www/files/' . basename($_POST['item']), "invoice for {$_POST['item']}");
}
echo 'orders: ', json_encode(pg_fetch_all_columns(pg_query($db, 'select item from orders order by 1')));
