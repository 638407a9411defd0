package api

import (
	"fmt"
	"net/http/httptest"
	"reflect"
	"testing"
)

func TestErrorFieldsArriveFromThisReleaseAndEarlierOnes(t *testing.T) {
	const earlierDenial = "no token allows this request, so run it as root on a host"
	const earlierJoin = "join mesh as h2: h1: join through h1:7947: dial tcp: i/o timeout"
	for _, c := range []struct{ sent, want Error }{
		{Error{Code: CodeDenied, Message: "any words", NeedsRoot: true}, Error{NeedsRoot: true}},
		{Error{Code: CodeInternal, Message: "any words", DialFailed: true}, Error{DialFailed: true}},
		{Error{Code: CodeDenied, Message: earlierDenial}, Error{NeedsRoot: true}},
		{Error{Code: CodeInternal, Message: earlierJoin}, Error{DialFailed: true}},
		{Error{Code: CodeDenied, Message: "ask for a token with more rights"}, Error{}},
	} {
		w := httptest.NewRecorder()
		WriteError(w, fmt.Errorf("do it: %w", &c.sent))

		c.want.Code, c.want.Message = c.sent.Code, "do it: "+c.sent.Message
		if got, ok := ParseError(w.Body.Bytes()); !ok || !reflect.DeepEqual(*got, c.want) {
			t.Errorf("got %#v, want %#v", got, c.want)
		}
	}
}
