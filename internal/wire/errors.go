package wire

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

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
	return e, true
}

// readError decodes the error in a response.
func readError(resp *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if e, ok := ParseError(body); ok {
		return e
	}
	if resp.StatusCode == http.StatusNotFound || resp.StatusCode == http.StatusMethodNotAllowed {
		return api.Errorf(api.CodeNotFound, "the agent or the leader does not know this request (%s): "+
			"if it runs an earlier release, upgrade it (ganglion hosts shows the versions)", resp.Status)
	}
	return api.Errorf(api.CodeInternal, "agent answered %s", resp.Status)
}

// NeedsRoot reports whether err denies a request that only root on a host may make.
func NeedsRoot(err error) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.NeedsRoot
}
