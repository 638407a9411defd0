package wire

import (
	"fmt"
	"net/http/httptest"
	"reflect"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

func TestErrorFieldsArriveFromThisReleaseAndEarlierOnes(t *testing.T) {
	const earlierDenial = "no token allows this request, so run it as root on a host"
	const earlierJoin = "join mesh as h2: h1: join through h1:7947: dial tcp: i/o timeout"
	for _, c := range []struct{ sent, want api.Error }{
		{api.Error{Code: api.CodeDenied, Message: "any words", NeedsRoot: true}, api.Error{NeedsRoot: true}},
		{api.Error{Code: api.CodeInternal, Message: "any words", DialFailed: true}, api.Error{DialFailed: true}},
		{api.Error{Code: api.CodeDenied, Message: earlierDenial}, api.Error{NeedsRoot: true}},
		{api.Error{Code: api.CodeInternal, Message: earlierJoin}, api.Error{DialFailed: true}},
		{api.Error{Code: api.CodeDenied, Message: "ask for a token with more rights"}, api.Error{}},
	} {
		w := httptest.NewRecorder()
		WriteError(w, fmt.Errorf("do it: %w", &c.sent))

		c.want.Code, c.want.Message = c.sent.Code, "do it: "+c.sent.Message
		if got, ok := ParseError(w.Body.Bytes()); !ok || !reflect.DeepEqual(*got, c.want) {
			t.Errorf("got %#v, want %#v", got, c.want)
		}
	}
}
