package server

import (
	"io"
	"net/http"
	"os"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/internal/control"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	// bodyStallTimeout is how long an upload may send no data.
	bodyStallTimeout = time.Minute
	// minDownloadRate is the rate, in bytes a second, below which a download is aborted.
	minDownloadRate = 64 << 10
)

// putArtifact receives a package as a stream.
func (s *Server) putArtifact(w http.ResponseWriter, r *http.Request) {
	spread, err := control.PutPackage.Call(r.Context(), s.control, callerOf(r), control.Upload{
		Digest: r.PathValue("digest"), Name: r.URL.Query().Get("name"), Size: r.ContentLength,
		Content: &stallTimeoutReader{http.NewResponseController(w), r.Body},
	})
	if err != nil {
		wire.WriteError(w, err)
		return
	}
	wire.WriteJSON(w, http.StatusOK, spread)
}

// stallTimeoutReader reads a request body, and fails if no data arrives for bodyStallTimeout.
type stallTimeoutReader struct {
	rc *http.ResponseController
	r  io.Reader
}

func (r *stallTimeoutReader) Read(p []byte) (int, error) {
	r.rc.SetReadDeadline(time.Now().Add(bodyStallTimeout)) //nolint:errcheck // the deadline is best effort
	return r.r.Read(p)
}

// getArtifact serves a package that this host has, or a range of it.
func (s *Server) getArtifact(w http.ResponseWriter, r *http.Request) {
	req := control.Download{Digest: r.PathValue("digest")}
	req.Send = func(f *os.File) {
		if info, err := f.Stat(); err == nil {
			most := time.Minute + time.Duration(info.Size()/minDownloadRate)*time.Second
			http.NewResponseController(w).SetWriteDeadline(time.Now().Add(most)) //nolint:errcheck // the deadline is best effort
		}
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Etag", `"`+req.Digest+`"`)
		http.ServeContent(frameWriter{w}, r, "", time.Time{}, f)
	}
	if _, err := control.GetPackage.Call(r.Context(), s.control, callerOf(r), req); err != nil {
		wire.WriteError(w, err)
	}
}

// frameWriter makes io.Copy use a buffer the size of one HTTP/2 frame, mesh.BulkFrame. The default buffer would fill only
// half of each frame.
type frameWriter struct{ http.ResponseWriter }

func (w frameWriter) ReadFrom(r io.Reader) (int64, error) {
	return io.CopyBuffer(w.ResponseWriter, r, make([]byte, mesh.BulkFrame))
}
