<?php
$db = pg_connect(getenv('DATABASE_URL')) or throw new Exception('no database');
pg_query($db, 'create table if not exists notes (note text)');
if (isset($_POST['note'])) {
    pg_query_params($db, 'insert into notes values ($1)', [$_POST['note']]);
}
echo 'edition-1 notes: ', json_encode(pg_fetch_all_columns(pg_query($db, 'select note from notes order by 1')));
