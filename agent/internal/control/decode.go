package control

import (
	"bytes"
	"encoding/json"
	"strconv"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Decode reads a request body; unknown fields are refused, so that a misspelt
// one is not silently ignored.
func Decode(body []byte, v any) error {
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields()
	if err := dec.Decode(v); err != nil {
		return api.Errorf(api.CodeInvalid, "read request: %v", err)
	}
	if dec.More() {
		return api.Errorf(api.CodeInvalid, "read request: more than one JSON value")
	}
	return nil
}

// ParseCopyNumber parses the number of a copy. It returns nil for the empty string.
func ParseCopyNumber(s string) (*int, error) {
	if s == "" {
		return nil, nil
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 0 {
		return nil, api.Errorf(api.CodeInvalid, "copy %q: want a number", s)
	}
	return &n, nil
}
