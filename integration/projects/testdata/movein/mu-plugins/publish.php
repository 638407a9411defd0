<?php
// A request with ?publish=WORD makes a post with an upload, as an editor would.
add_action('init', function () {
    if ($word = $_GET['publish'] ?? '') {
        $upload = wp_upload_bits("$word.txt", null, "file of $word");
        $post = wp_insert_post(['post_title' => "post of $word", 'post_content' => $word, 'post_status' => 'publish']);
        exit($upload['error'] ?: ($post ? "published $word" : 'no post'));
    }
});
add_filter('pre_option_uploads_use_yearmonth_folders', fn () => '0');
remove_action('template_redirect', 'redirect_canonical'); // the site has two names
