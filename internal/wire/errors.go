package wire

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// backfillFromMessage sets the fields that agents up to release 0.4 do not send. It derives them from the messages of those
// releases, which can no longer change.
func backfillFromMessage(e *api.Error) {
	if e.Code == api.CodeDenied && strings.Contains(e.Message, api.NoTokenAllows) {
		e.NeedsRoot = true
	}
	if strings.Contains(e.Message, "join mesh as ") && strings.Contains(e.Message, "dial tcp") {
		e.DialFailed = true
	}
}

var httpStatusOf = map[api.Code]int{
	api.CodeInvalid: http.StatusBadRequest, api.CodeNotYet: http.StatusNotImplemented,
	api.CodeRejected: http.StatusConflict, api.CodeNotFound: http.StatusNotFound,
	api.CodeNoLeader: http.StatusServiceUnavailable, api.CodeUnknown: http.StatusGatewayTimeout,
	api.CodeNoMesh: http.StatusPreconditionFailed, api.CodeDenied: http.StatusForbidden,
	api.CodeRemoved:  http.StatusForbidden,
	api.CodeInternal: http.StatusInternalServerError,
}

// WriteError answers a request with err.
func WriteError(w http.ResponseWriter, err error) {
	answer := &api.Error{Code: api.CodeInternal, Message: err.Error()}
	if e, ok := errors.AsType[*api.Error](err); ok {
		*answer = *e
		answer.Message = err.Error() // includes the text of the errors that wrap e
	}
	WriteJSON(w, httpStatusOf[answer.Code], answer)
}

// WriteJSON answers a request with v.
func WriteJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(v) //nolint:errcheck // the client has gone
}

// ParseError decodes the body of an error response, and reports whether it holds an Error.
func ParseError(body []byte) (*api.Error, bool) {
	e := &api.Error{}
	if json.Unmarshal(body, e) != nil || e.Message == "" {
		return nil, false
	}
	backfillFromMessage(e)
	return e, true
}

// readError decodes the error in a response.
func readError(resp *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	e, ok := ParseError(body)
	if !ok {
		code := api.CodeInternal
		if resp.StatusCode == http.StatusNotFound { // an older agent does not know the request
			code = api.CodeNotFound
		}
		return api.Errorf(code, "agent answered %s", resp.Status)
	}
	return e
}

// NeedsRoot reports whether err denies a request that only root on a host may make.
func NeedsRoot(err error) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.NeedsRoot
}
