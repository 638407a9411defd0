package syntax

import "strings"

// StartPeriodKey is the key of Compose that raises both Check.Grace and Update.Deadline.
const StartPeriodKey = "healthcheck.start_period"

// FieldKey formats a map key, such as the name of a variable or a port, for the path of a Problem. It escapes special
// characters and shortens long keys, so that the path fits on one line.
func FieldKey(name string) string { return strings.Trim(Quote(name), `"`) }

// VarsEnv is the variable in which ganglion passes the values of --var to a Go program, as a JSON object.
const VarsEnv = "GANGLION_VARS"
