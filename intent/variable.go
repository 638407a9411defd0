package intent

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Var returns the value given with --var NAME=VALUE, or the fallback value if there is none. Main rejects a --var that the
// program never asks for. [Live] does not support --var, so there the result is always the fallback value.
func (m *Mesh) Var(name, fallback string) string {
	m.requestedVars = append(m.requestedVars, name)
	if value, ok := m.vars[name]; ok {
		return value
	}
	return fallback
}

// setVars parses the value of the environment variable syntax.VarsEnv into m.vars.
func (m *Mesh) setVars(text string) error {
	if text == "" {
		return nil
	}
	if err := json.Unmarshal([]byte(text), &m.vars); err != nil {
		return fmt.Errorf("read %s: %w", syntax.VarsEnv, err)
	}
	return nil
}

// unusedVarProblems returns an error message for each --var that the program has not read with Var.
func (m *Mesh) unusedVarProblems() (lines []string) {
	for _, name := range sortedKeys(m.vars) {
		if !slices.Contains(m.requestedVars, name) {
			lines = append(lines, fmt.Sprintf("--var %s: the program does not ask for it with m.Var", syntax.Quote(name)))
		}
	}
	return lines
}
