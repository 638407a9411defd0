package proxy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestDisplacedClientGoesToOneCopyWhileTheTableChanges(t *testing.T) {
	var before []backend
	for _, id := range []string{"lost", "a", "b", "c"} {
		before = append(before, backend{endpoint: &endpoint{id: id}})
	}
	after, chosen := before[1:], map[string]bool{}

	for session := range 50 {
		e := &exchange{request: httptest.NewRequest(http.MethodGet, "/", nil)}
		e.sticky = true
		e.request.Header.Set("Cookie", fmt.Sprint("copy=lost; session=", session))
		p := &pool{cookie: "copy"}
		first, second := before[e.takeTurn(p, before)].id, after[e.takeTurn(p, after)].id
		if chosen[first] = true; first != second {
			t.Errorf("session %d goes to %s, and to %s once its copy has left the table", session, first, second)
		}
	}
	if len(chosen) != len(after) {
		t.Errorf("the clients of the lost copy go to %v", chosen)
	}
}
