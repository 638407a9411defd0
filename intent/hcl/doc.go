// Package hcl reads and prints declarations as HCL. [ParsePath] reads a file or a directory into the structs of package
// intent, [Parse] reads bytes, and [Print] is the inverse. [Options] gives values to variables.
//
// The files hold plain values, var.NAME, local.NAME and operators. Loops and functions are refused; use the Go form for those. The
// placeholders ${port.NAME}, ${copy.n}, ${host.name}, ${host.addr} and ${state.dir} look like interpolation but are kept as
// literal text, because only the host that runs a copy can fill them.
//
// An [Error] reports every problem with file, line, column and the line itself: syntax errors, unknown attributes, invalid
// intents, and expressions that do not compile.
package hcl
