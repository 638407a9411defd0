package syntax

import "strings"

// FieldKey formats a map key, such as the name of a variable or a port, for the path of a Problem. It escapes special
// characters and shortens long keys, so that the path fits on one line.
func FieldKey(name string) string { return strings.Trim(Quote(name), `"`) }
