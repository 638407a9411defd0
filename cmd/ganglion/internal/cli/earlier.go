package cli

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// The functions in this file recognise the error messages of earlier releases, which can no longer change.

// fieldUnknownToAgent returns the JSON field for which an agent of an earlier release refused a request.
func fieldUnknownToAgent(err error) (field string, ok bool) {
	_, rest, ok := strings.Cut(err.Error(), `read request: json: unknown field "`)
	field, _, _ = strings.Cut(rest, `"`)
	return field, ok && isCode(err, api.CodeInvalid)
}

// isStartFrameUnknownToAgent reports whether an agent refused an exec because it does not know the first frame's type.
func isStartFrameUnknownToAgent(err error) bool {
	return isCode(err, api.CodeInvalid) && strings.Contains(err.Error(), "does not say what to run")
}
