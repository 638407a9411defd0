<?php // The app of servers_test.go.
file_put_contents(getenv('RUNS'), ($_SERVER['HTTP_RUN'] ?? '') . "\n", FILE_APPEND);
$do = $_SERVER['HTTP_DO'] ?? '';
if ($do == 'refuse') {
    http_response_code(403);
    exit('no');
}
sleep((int) ($_SERVER['HTTP_SLEEP'] ?? 0));
if ($do == 'stream') {
    for ($i = 0; $i < 100; $i++) {
        echo str_repeat('x', 10000);
        flush();
    }
    exit;
}
$body = file_get_contents('php://input');
echo implode(' ', [$_SERVER['REQUEST_METHOD'], $_SERVER['REQUEST_URI'], strlen($_SERVER['HTTP_COOKIE'] ?? ''), strlen($body), crc32($body)]);
