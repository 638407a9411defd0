package client

import (
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// fakeAgent answers in the caller's goroutine, so it works in virtual time.
type fakeAgent struct {
	*http.ServeMux
	notes []string // the notices of its client, other than progress
}

func newFakeAgent() *fakeAgent { return &fakeAgent{ServeMux: http.NewServeMux()} }

// answer makes the agent answer a pattern with a value or an error.
func (f *fakeAgent) answer(pattern string, v any) {
	f.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) {
		if err, ok := v.(error); ok {
			wire.WriteError(w, err)
		} else {
			wire.WriteJSON(w, http.StatusOK, v)
		}
	})
}

func (f *fakeAgent) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	w := httptest.NewRecorder()
	f.ServeHTTP(w, r)
	return w.Result(), nil
}

func (f *fakeAgent) client() *Client {
	return New(hidden.With(Config{Notify: func(n Notice) {
		if n.Kind != NoticeProgress {
			f.notes = append(f.notes, n.Text)
		}
	}}, wire.New("http://agent", f, "fake")))
}

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
