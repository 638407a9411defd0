package server

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/ganglion-mesh/ganglion/internal/wire"
)

func TestRestoreBeyondTheLimitIsRefusedUnread(t *testing.T) {
	r := httptest.NewRequest(http.MethodPost, "/v1/restore", iotest.ErrReader(errors.New("the body was read")))
	r.ContentLength = wire.MaxRestore + 1
	if _, err := ReadBody(r); err == nil || !strings.Contains(err.Error(), "the limit is 512 MiB") {
		t.Error(err)
	}
}
