package webui

import (
	"cmp"
	"compress/gzip"
	"embed"
	"mime"
	"net/http"
	"path"
)

//go:embed assets
var assets embed.FS

// serveAsset serves a file of the page. Like the streams, it is always compressed.
func serveAsset(w http.ResponseWriter, r *http.Request) {
	name := cmp.Or(r.PathValue("file"), "index.html")
	content, err := assets.ReadFile("assets/" + name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", mime.TypeByExtension(path.Ext(name)))
	w.Header().Set("Content-Encoding", "gzip")
	compressed := gzip.NewWriter(w)
	defer compressed.Close()
	_, _ = compressed.Write(content) // fails only if the browser has gone
}
