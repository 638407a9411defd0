package wire

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestErrorFieldsArrive(t *testing.T) {
	for _, sent := range []api.Error{
		{Code: api.CodeDenied, Message: "any words", NeedsRoot: true},
		{Code: api.CodeInternal, Message: "any words", DialFailed: true},
		{Code: api.CodeNotFound, Message: "any words", Missing: "app"},
	} {
		w := httptest.NewRecorder()
		WriteError(w, fmt.Errorf("do it: %w", &sent))

		sent.Message = "do it: " + sent.Message
		if got := readError(w.Result()); !reflect.DeepEqual(got, &sent) {
			t.Errorf("got %#v, want %#v", got, sent)
		}
	}
}

func TestUnknownRouteOrMethodAdvisesAnUpgrade(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/known", func(http.ResponseWriter, *http.Request) {})
	for _, path := range []string{"/v1/unknown", "/v1/known"} {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		if err := readError(w.Result()); api.CodeOf(err) != api.CodeNotFound || !strings.Contains(err.Error(), "upgrade it") {
			t.Errorf("GET %s: %v", path, err)
		}
	}
}
