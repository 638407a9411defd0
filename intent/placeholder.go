package intent

import (
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Literal escapes each "${" in s, so that no host takes it for a placeholder: Literal("echo ${HOME:-/tmp}").
func Literal(s string) string { return strings.ReplaceAll(s, "${", syntax.LiteralOpen) }

func unescapeLiteral(s string) string { return strings.ReplaceAll(s, syntax.LiteralOpen, "${") }
