package intent

import (
	"encoding/json"
	"fmt"
	"slices"
)

// VarsEnv is the variable in which ganglion passes the values of --var to a Go program, as a JSON object.
const VarsEnv = "GANGLION_VARS"

// Var returns the value of --var NAME=VALUE, or else fallback. Main refuses a --var that the program
// has not asked for. A live program always gets fallback.
func (m *Mesh) Var(name, fallback string) string {
	m.asked = append(m.asked, name)
	if value, ok := m.vars[name]; ok {
		return value
	}
	return fallback
}

// setVars takes the content of VarsEnv.
func (m *Mesh) setVars(text string) error {
	if text == "" {
		return nil
	}
	if err := json.Unmarshal([]byte(text), &m.vars); err != nil {
		return fmt.Errorf("read %s: %w", VarsEnv, err)
	}
	return nil
}

// unknownVars returns a line for each value that the program has not asked for.
func (m *Mesh) unknownVars() (lines []string) {
	for _, name := range sortedKeys(m.vars) {
		if !slices.Contains(m.asked, name) {
			lines = append(lines, fmt.Sprintf("--var %s: the program does not ask for it with m.Var", quote(name)))
		}
	}
	return lines
}
