package intent

import (
	"bytes"
	"encoding/json"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Literal escapes each "${" in s, so that no host takes it for a placeholder: Literal("echo ${HOME:-/tmp}").
func Literal(s string) string { return strings.ReplaceAll(s, "${", syntax.LiteralOpen) }

func unescapeLiteral(s string) string { return strings.ReplaceAll(s, syntax.LiteralOpen, "${") }

// HasLiteral reports whether any field of the app contains an escaped "${" (LiteralOpen).
func (a App) HasLiteral() bool {
	data, _ := json.Marshal(a) // a valid app always marshals
	return bytes.Contains(data, []byte(syntax.LiteralOpen))
}
